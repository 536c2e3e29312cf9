package view

import (
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file opens tables of files, and reopens them with fewer columns for packing and bucketing.
//
// The options for opening a table depend on its ReadMode. A Direct table builds the final batches itself. In any other
// mode, a Reader builds them from the table's rows, which it copies (Copied), buckets (Bucketed) or packs (Packed and
// PackedWithKeep).

// OpenFiles opens the files at path as a dataset. The caller must close either the result or the last dataset derived
// from it.
func OpenFiles(path string, opts storage.Options, mode ReadMode) (*Set, error) {
	return openWithFloatConversion(opts, mode, func(opts storage.Options) (*Set, error) { return openFileSet(path, opts, mode) })
}

func openFileSet(path string, opts storage.Options, mode ReadMode) (*Set, error) {
	// Options.Lists names the columns to read as variable-length lists, even if their rows are equally long.
	if mode == Copied || mode == Bucketed {
		opts.Lists = variableLengthColumns(opts)
	}
	if mode == Bucketed {
		opts.Lists = append(opts.Lists, "*") // all columns that were written as variable-length lists
	}
	t := newFileTable(path, opts, mode)
	files, err := t.openFiles(t.opts)
	if err != nil {
		return nil, err
	}
	t.Table, t.lengthReader = files, files              // the same files provide the rows and their lengths
	t.opts.Snapshot = files.(*storage.Table).Snapshot() // so that reopening the table finds the same files
	return t.newSet(), nil
}

// variableLengthColumns returns the names of the columns to read as variable-length lists: those in opts.Lists, plus
// those in opts.Pad, which are padded later.
func variableLengthColumns(opts storage.Options) []string {
	return slices.AppendSeq(slices.Clone(opts.Lists), maps.Keys(opts.Pad))
}

// newFileTable returns a table for the files at path, without opening them.
func newFileTable(path string, opts storage.Options, mode ReadMode) *sourceTable {
	// With Options.Whole, rows are read individually. Unpacked rows then need no padding.
	if opts.Whole && !mode.isPacked() {
		opts.Pad = nil
	}
	var wasOpened atomic.Bool
	open := func(opts storage.Options) (Table, error) {
		if wasOpened.Swap(true) {
			opts.IsReopened = true
		}
		files, err := storage.Open(path, opts)
		if err != nil {
			return nil, err // not files, because a nil *shards.Table would become a non-nil Table
		}
		return files, nil
	}
	return &sourceTable{
		open:       open,
		openStream: storage.OpenStream,
		path:       path,
		name:       redact.DatasetName(path),
		opts:       opts,
		readMode:   mode,
	}
}

// openFiles opens the table's files with all their columns. If the rows will be copied into other batches, padding and
// custom allocation are turned off, because they apply only to the final batches.
func (t *sourceTable) openFiles(opts storage.Options) (Table, error) {
	if t.readMode != Direct { // the Reader pads and allocates the batches
		opts.Pad, opts.Alloc = nil, nil
	}
	if !t.readMode.isPacked() {
		return t.open(opts)
	}
	// Packing uses this table only to choose its columns, and then reopens it with just those. So be lenient for now.
	opts.Whole = false
	opts.LooseFill = true // Fill may name columns that these files lack; the Reader checks the names later
	return t.openFillingNulls(opts)
}

// openFillingNulls opens the table with nulls replaced by their fill values, which default to 0. If that fails, it
// falls back to keeping the nulls. Filling is tried first because nulls that are kept must be counted, which downloads
// a small dataset in full.
func (t *sourceTable) openFillingNulls(opts storage.Options) (Table, error) {
	filling := opts
	filling.Nulls = false
	filling.Fill = map[string]float64{"*": 0}
	maps.Copy(filling.Fill, opts.Fill)
	if files, err := t.open(filling); err == nil {
		return files, nil
	}
	// Some nulls cannot be filled, such as missing images.
	opts.Nulls = true
	return t.open(opts)
}

// Borrowed returns a dataset backed by the open table t. The caller keeps ownership of t, so the result need not be
// closed.
func Borrowed(t *storage.Table, path string, opts storage.Options) *Set {
	cannotReopen := func(storage.Options) (Table, error) {
		return nil, errors.New("pipeline: a table passed to Borrowed cannot be reopened with different columns; use Files instead")
	}
	leaf := &sourceTable{Table: t, open: cannotReopen, name: redact.DatasetName(path), opts: opts, isBorrowed: true}
	return leaf.newSet()
}

// reopenWithColumns reopens the underlying table with only the given columns and closes the previous one.
func (t *sourceTable) reopenWithColumns(columns []string) error {
	reopened, err := t.openLists(columns...)
	if err != nil {
		return err
	}
	old := t.Table
	t.Table, t.lengthReader = reopened, reopened
	return old.Close()
}

// openLists opens a second reader for the table that reads only the given list columns. It does not modify t.
func (t *sourceTable) openLists(columns ...string) (Table, error) {
	if t.stream != nil {
		return nil, errors.New("cannot change which columns a stream reads after it has been opened")
	}
	opts := t.optionsForColumns(columns)
	// A row may lack the columns in t.fillValues, because packing substitutes their fill values.
	// It may also lack those that packing only inspects.
	opts.Optional = slices.Concat(opts.Optional, slices.Sorted(maps.Keys(t.fillValues)), t.inspectedColumns())
	if slices.ContainsFunc(columns, t.keepsColumn) {
		// In a column of Packing.Keep, a null marks a document without values. Filling it with 0 would hide that.
		opts.Nulls = true
		return t.open(opts)
	}
	if t.opts.Nulls { // nulls must not be an error, but these columns can have them filled
		return t.openFillingNulls(opts)
	}
	return t.open(opts)
}

// optionsForColumns returns options that read only the given columns, as plain numbers without padding.
func (t *sourceTable) optionsForColumns(columns []string) storage.Options {
	opts := t.opts
	opts.Columns = columns
	opts.Whole = false
	opts.Pad, opts.Alloc = nil, nil
	opts.Matrices = nil
	opts.FillText = nil
	// Keep only the fill values of these columns, and the default "*".
	opts.Fill = maps.Clone(opts.Fill)
	maps.DeleteFunc(opts.Fill, func(name string, _ float64) bool { return name != "*" && !slices.Contains(columns, name) })
	return opts
}

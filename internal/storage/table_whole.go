package storage

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file opens the files of a flat table a second time, with Options.Whole.

// Originals describes how to read the original values of a table whose batches lose details, such as decimal digits,
// time zones, and which fields an object has.
type Originals struct {
	Path         string
	Whole        Options // reads the original values, without filling, padding or truncation
	Flat         Options // the options of the table itself
	HasRichTypes bool    // whether the files can contain types that JSON lacks

	mu     sync.Mutex
	reader OriginalsReader                            // nil until it is opened
	epoch  func(epoch, skip int) iter.Seq[batch.Step] // the argument of the last call to Table.Follow
}

// An OriginalsReader reads original values alongside a table. It follows that table's order, and is closed with it.
type OriginalsReader interface {
	Follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error
	Close() error
}

// Originals returns nil if the batches of t preserve the original values.
func (t *Table) Originals() *Originals { return t.originals }

func newOriginals(t *Table, path string, found *discover.Found, opts Options) *Originals {
	typed := found.Shards != nil || found.Index != nil || found.Format != nil && found.Format.RichTypes
	nested := slices.ContainsFunc(t.columns, func(c Column) bool { return strings.Contains(c.Name, ".") })
	if !typed && !nested || opts.Whole {
		return nil
	}
	return &Originals{Path: path, Whole: t.wholeOptions(opts), Flat: opts, HasRichTypes: typed}
}

// Reader returns the result of the first successful call to open, which all copies of the table share.
func (o *Originals) Reader(open func() (OriginalsReader, error)) (OriginalsReader, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.reader != nil {
		return o.reader, nil
	}
	reader, err := open()
	if err != nil {
		return nil, err
	}
	if o.reader = reader; o.epoch != nil {
		err = reader.Follow(o.epoch)
	}
	return reader, err
}

// follow forwards the order given to Table.Follow to the reader, now or when it is opened.
func (o *Originals) follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.epoch = epoch
	if o.reader == nil {
		return nil
	}
	return o.reader.Follow(epoch)
}

func (o *Originals) close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.reader == nil {
		return nil
	}
	return o.reader.Close()
}

// OpenWithHiddenKeys opens the files of t again with Options.Whole. It returns nil if the rows cannot have keys that
// the batches lack. It applies only to a table without Originals.
func (t *Table) OpenWithHiddenKeys() (*Table, error) {
	if t.openWhole == nil {
		return nil, nil
	}
	return t.openWhole()
}

// wholeOptions derives from opts the options for reopening the files of t with Options.Whole, which reads the
// original values without flattening, filling, padding or truncation.
func (t *Table) wholeOptions(opts Options) Options {
	opts.Fill, opts.FillText, opts.Pad, opts.MaxLength = nil, nil, nil, 0
	opts.Whole, opts.Nulls, opts.Checksums = true, true, false
	opts.Snapshot = t.snapshot
	opts.Alloc, opts.Unread, opts.Progress, opts.Skipped = nil, nil, nil, nil
	opts.Warn = func(string) {} // the first Open has already issued the warnings
	return opts
}

// ForDeclaredTypes returns the options that read the files' keys unchanged, and without warnings or callbacks.
func (o Options) ForDeclaredTypes() Options {
	o.Whole, o.Nulls, o.Checksums = true, true, false
	o.Matrices, o.Fill, o.FillText, o.Pad, o.Categories, o.MaxLength = nil, nil, nil, nil, nil, 0
	o.Alloc, o.Unread, o.Progress, o.Skipped, o.Warn = nil, nil, nil, nil, func(string) {}
	o.Types = maps.Clone(o.Types)
	maps.DeleteFunc(o.Types, func(_, name string) bool { return name == "category" })
	return o
}

// nestedFillKeys returns the keys of opts.Fill and opts.FillText that refer to a nested field, such as "meta.score".
// It returns nil unless opts.Whole is set.
func (t *Table) nestedFillKeys(opts Options) (keys []string) {
	if !opts.Whole {
		return nil
	}
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(opts.Fill)), slices.Sorted(maps.Keys(opts.FillText))) {
		if slices.ContainsFunc(t.columns, func(c Column) bool { return strings.HasPrefix(key, c.Name+".") }) {
			keys = append(keys, key)
		}
	}
	return keys
}

// checkNestedFill warns about keys of opts.Fill and opts.FillText that look like misspelled nested fields. It checks
// the first rows through a stream, because reading them from the table could download an entire shard.
func (t *Table) checkNestedFill(path string, opts Options) {
	if t.nestedFillKeys(opts) == nil || disk.IsPipe(path) {
		return
	}
	whole := t.wholeOptions(opts)
	whole.Types, whole.Categories = nil, nil // a stream can't infer categories
	stream, err := OpenStream(path, whole)
	if err != nil { // not every table can be streamed
		fault.WarnIfUnchecked(opts.Warn, "the keys of Options.Fill", err)
		return
	}
	defer stream.Close()
	if stream.head != nil {
		stream.head.warnUnknownFillKeys(path, opts)
	}
}

// warnUnknownFillKeys warns about each nested field that opts.Fill or opts.FillText refers to, but that does not
// exist in t. The table t holds the first rows of a stream.
func (t *Table) warnUnknownFillKeys(path string, opts Options) {
	keys := t.nestedFillKeys(opts)
	if keys == nil {
		return
	}
	step := batch.Step{Samples: make([]int, t.Len())}
	for i := range step.Samples {
		step.Samples[i] = i
	}
	rows, err := t.Read(opts.Context, step)
	if err != nil { // the program is told about bad rows when it reads them
		fault.WarnIfUnchecked(opts.Warn, "the keys of Options.Fill", err)
		return
	}
	defer rows.Release()
	fields := value.FieldNames{}
	for i, c := range t.columns {
		values := rows.Layout.At(rows.Slab, i)
		for row := range values.Rows {
			fields.Add(values.Row(row).Data, c.Name)
		}
	}
	for _, key := range keys {
		if fields.Lacks(key) {
			opts.Warn(fmt.Sprintf("%s: Options.Fill has a value for %q, but the first %d rows have no such field; check its spelling",
				redact.Path(path), key, t.Len()))
		}
	}
}

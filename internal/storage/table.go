// Package storage opens datasets, reads their rows and writes shards. It implements the public package shards,
// whose comments describe what users can rely on. The engine and the command call it directly.
package storage

// Open has two steps. Package internal/discover finds the files and their format. Then package internal/mapped maps
// them, or package internal/cache decodes them first. See those packages for details.
//
// In this package, a key is a top-level field of a row. A flat table splits nested keys into batch columns such as
// "position.x". A whole table is opened with Options.Whole, and keeps the original value of each key.

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/footprint"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// ErrUnsupported is wrapped by errors about valid Arrow files that this package
// can't read: nulls, and columns of other types.
var ErrUnsupported = ipcfile.ErrUnsupported

// Column describes a column of a table. It adds the logical type to batch.Field, in which
// text, images and booleans all have the type uint8.
type Column struct {
	batch.Field
	// Kind is "number", "bool", "string", "binary", "image" for image files, or "json"
	// for values that no other kind can represent, such as lists of text.
	Kind string
	// Classes lists the class names, if the column contains class indices.
	Classes []string
}

// Table provides random access to the rows of a dataset in one or more shards. It is safe for concurrent use.
type Table struct {
	rows        mapped.Reader
	columns     []Column
	kinds       map[string]string // the Kind of each column by name, for batch.Batch.Kinds
	traits      traits.Traits
	unpin       func() // releases the table's cache and storage resources; see cachedir.Pin
	oldRowsHint string
	isRemote    bool
	byClass     bool         // whether the images are stored in one directory per class
	exact       *exactCopier // may be nil
	// openWhole opens the files again with Options.Whole. It is set if rows may have keys that batches lack.
	openWhole func() (*Table, error)

	// These fields are set when the table is opened. If the methods of Table referred to the implementations
	// directly, programs that open no files would link the object store clients.
	findLoss  func(t *Table, ctx context.Context, row int, err error) error // always detectLostFile
	footprint footprint.Table                                               // may be nil

	version        string
	origin         func() Origin
	opened         *openedFiles // nil if the table has no files
	locate         locator      // nil for the rows of a stream
	files          iter.Seq2[string, int64]
	snapshot       []byte
	explicitFormat string // see ExplicitFormat
	maxLength      int
	loadHistograms histogramLoader
	categories     map[string][]string
}

// setRows sets the underlying reader of a new table, and initializes the column metadata from it.
func (t *Table) setRows(rows mapped.Reader) {
	t.rows = rows
	t.kinds = map[string]string{}
	for _, c := range rows.Columns() {
		t.columns = append(t.columns, Column{c.Field, c.Kind, c.Classes})
		t.kinds[c.Name] = c.Kind
	}
}

// Read returns a batch with the rows step.Samples, in that order. The caller
// releases it. Pass Read to loader.New to read many steps.
//
// If a row can't be read, the error is a *batch.SampleError: the row doesn't exist,
// or its file was truncated, changed or removed after Open. If the file is lost, the error is
// a *[LostError].
func (t *Table) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, err := t.rows.Read(ctx, step)
	if err == nil {
		b.Kinds = t.kinds
		b.Traits = t.traits
	}
	return b, t.wrapLostError(ctx, err)
}

// Len returns the number of rows.
func (t *Table) Len() int { return t.rows.Len() }

// Bytes returns the approximate size of all rows, including columns that are not read.
func (t *Table) Bytes() (n int64) { return t.rows.Bytes() }

// Rows returns the number of rows of each shard.
func (t *Table) Rows() []int { return t.rows.Rows() }

// Units returns the number of rows in each piece of the table that can be fetched independently, for use with
// sampler.Streaming. Unlike Rows, it merges the shards of a large tar, CSV or JSON file, and splits a large array
// into slices.
func (t *Table) Units() []int { return cache.Units(t.rows) }

// Remote reports whether the files have to be downloaded.
func (t *Table) Remote() bool { return t.isRemote }

// File returns the name of the file that contains a row, for error messages. It returns "" if the row does not exist.
func (t *Table) File(row int) string { return t.rows.File(row) }

// OldRows returns a hint to include in the error when a saved position does not match the table. The hint names the
// path or options that select the rows that an earlier release read from these files. It is "" if all releases
// read the same rows.
func (t *Table) OldRows() string {
	if t.oldRowsHint == "" {
		return ""
	}
	return "an earlier version of shardfeed may have read different rows from these files; to read the same rows, " + t.oldRowsHint
}

// Follow tells the table the order in which its rows will be read, so that it can prefetch and cache the rows that
// are needed next. epoch must return the steps of an epoch, omitting the first skip steps, like batch.Plan.Epoch.
// If there are no steps after the first epoch, the table evicts decoded data as soon as no step needs it.
//
// Follow does nothing for Arrow files and for data that is already decoded. It fails if the
// cache is too small for the shards that the order requires at the same time.
func (t *Table) Follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	if t.exact != nil {
		if err := t.exact.follow(epoch); err != nil {
			return err
		}
	}
	if lazy, ok := lazyReader(t.rows); ok {
		return lazy.Follow(epoch)
	}
	return nil
}

// Fields returns the columns of batches. The caller must not change them.
func (t *Table) Fields() []batch.Field { return t.rows.Fields() }

// Columns describes the columns of batches. The caller must not change them.
func (t *Table) Columns() []Column { return t.columns }

// Categories returns the category names of each categorical column, indexed by code. Columns within a matrix are
// included. The caller must not modify the result.
func (t *Table) Categories() map[string][]string { return t.categories }

// Paths returns the path of each column that comes from a struct field in Arrow or Parquet. A path lists the field
// names from the outermost inward, with "" for each list level, as in {"messages", "", "role"}.
func (t *Table) Paths() map[string][]string { return t.rows.Paths() }

// PandasIndex returns the columns that were the index of a pandas DataFrame. A matrix of all other columns leaves
// them out. The caller must not change the result.
func (t *Table) PandasIndex() []string { return t.rows.Index() }

// HasTensors reports whether a JSON column contains tensors, stored by Python's shardfeed.write, whose shapes differ
// beyond the first axis. This is detected only for shards that are read in place.
func (t *Table) HasTensors(column string) bool {
	joined, ok := t.rows.(*mapped.Joined)
	return ok && joined.HasTensors(column)
}

// OneLength returns the columns that were written as variable-length lists, but whose rows all have the same length.
// These columns have a fixed shape, unless Options.Pad, MaxLength or Lists applies to them. The result is empty if
// the table has another column of numeric lists whose lengths vary. The caller must not modify the result.
func (t *Table) OneLength() []string { return t.rows.OneLength() }

// Nulls returns the number of nulls in each column, if Options.Nulls is set. It returns
// nil if some rows aren't decoded yet.
func (t *Table) Nulls() []int { return t.rows.Nulls() }

// Null reports whether a column is null in a row, if Options.Nulls is set or the column has
// a value in Options.Fill.
func (t *Table) Null(column, row int) bool {
	null, _, _ := t.rows.Null(column, row) // Read returns the error
	return null
}

// Lengths returns the length of each row in a ragged column, such as the number
// of tokens. It doesn't read the values.
func (t *Table) Lengths(column string) ([]int, error) { return t.rows.Lengths(column) }

// Verify compares all shards with the checksums in index.json. It returns an error
// for the first corrupt shard. It skips shards that are not listed in an index.json.
//
// Verify can run concurrently with the training loop, and cancel it on failure:
//
//	go func() {
//		if err := table.Verify(ctx); err != nil {
//			cancel(err) // from context.WithCancelCause
//		}
//	}()
func (t *Table) Verify(ctx context.Context) error { return t.rows.Verify(ctx) }

// Close waits for running calls to Read and closes the shards. It is safe to call Close more than once.
func (t *Table) Close() error {
	defer t.unpin()
	if t.exact != nil {
		return errors.Join(t.exact.close(), t.rows.Close())
	}
	return t.rows.Close()
}

// Footprint describes the disk space that the table's chunks use in the cache. Package pipeline uses it to check
// that a sampling order stays within the cache size limit. It returns nil unless chunks are fetched and evicted
// while the table is read.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func (t *Table) Footprint() footprint.Table { return t.footprint }

// ValueFile returns the name of the media file that a column contains in the given row, for error messages.
// It returns "" unless the table is a media directory that is read in place. See also [Table.File].
func (t *Table) ValueFile(column string, row int) string {
	i := slices.IndexFunc(t.columns, func(c Column) bool { return c.Name == column })
	if i < 0 || row < 0 || row >= t.Len() {
		return ""
	}
	return cache.ValueFile(t.rows, i, row)
}

// Package storage opens datasets, reads their rows and writes shards. It implements the public package shards,
// whose comments describe what users can rely on. The engine and the command call it directly.
package storage

// Open has two steps. Package discover finds the files and their format. Then package mapped maps
// them, or package cache decodes them first. See those packages for details.
//
// In this package, a key is a top-level field of a row. A flat table splits nested keys into batch columns such as
// "position.x". A whole table is opened with Options.Whole, and keeps the original value of each key.

import (
	"context"
	"errors"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/footprint"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// ErrUnsupported is wrapped by errors about valid Arrow files that this package
// can't read: nulls, and columns of other types.
var ErrUnsupported = ipcfile.ErrUnsupported

// Column mirrors shards.Column, which documents the fields that both have.
type Column struct {
	batch.Field
	Kind    string
	Classes []string
}

// Table provides random access to the rows of a dataset in one or more shards. It is safe for concurrent use.
type Table struct {
	rows      mapped.Reader
	columns   []Column
	kinds     map[string]string // the Kind of each column by name, for batch.Batch.Kinds
	traits    traits.Traits
	unpin     func() // releases the table's cache and storage resources; see cachedir.Pin
	isRemote  bool
	byClass   bool
	originals *Originals // may be nil
	// openWhole opens the files again with Options.Whole. It is set if rows may have keys that batches lack.
	openWhole func() (*Table, error)

	// These fields are set when the table is opened. If the methods of Table referred to the implementations
	// directly, programs that open no files would link the object store clients.
	findLoss  func(ctx context.Context, r mapped.Reader, row int, err error) error // always cache.WrapIfLost
	footprint footprint.Table                                                      // may be nil

	version        string
	origin         func() Origin
	opened         *source.OpenedFiles // nil if the table has no files
	locate         cache.LocateFunc    // nil for the rows of a stream
	files          iter.Seq2[string, int64]
	snapshot       []byte
	explicitFormat string // see ExplicitFormat
	maxLength      int
	loadHistograms discover.HistogramLoader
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

// Read implements shards.Table.Read.
func (t *Table) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, err := t.rows.Read(ctx, step)
	if err == nil {
		b.Kinds = t.kinds
		b.Traits = t.traits
	}
	return b, t.wrapLostError(ctx, err)
}

// Reader returns the reader behind the table, from which package write copies rows with their nulls.
func (t *Table) Reader() mapped.Reader { return t.rows }

// ByClass reports whether the table's images are stored in one directory per class.
func (t *Table) ByClass() bool { return t.byClass }

// Len implements shards.Table.Len.
func (t *Table) Len() int { return t.rows.Len() }

// Bytes implements shards.Table.Bytes.
func (t *Table) Bytes() (n int64) { return t.rows.Bytes() }

// Rows implements shards.Table.Rows.
func (t *Table) Rows() []int { return t.rows.Rows() }

// Units implements shards.Table.Units.
func (t *Table) Units() []int { return cache.Units(t.rows) }

// Remote implements shards.Table.Remote.
func (t *Table) Remote() bool { return t.isRemote }

// File implements shards.Table.File.
func (t *Table) File(row int) string { return t.rows.File(row) }

// Follow tells the table the order in which its rows will be read, so that it can prefetch and cache the rows that
// are needed next. epoch must return the steps of an epoch, omitting the first skip steps, like batch.Plan.Epoch.
// If there are no steps after the first epoch, the table evicts decoded data as soon as no step needs it.
//
// Follow does nothing for Arrow files and for data that is already decoded. It fails if the
// cache is too small for the shards that the order requires at the same time.
func (t *Table) Follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	if t.originals != nil {
		if err := t.originals.follow(epoch); err != nil {
			return err
		}
	}
	if lazy, ok := lazyReader(t.rows); ok {
		return lazy.Follow(epoch)
	}
	return nil
}

// Fields implements shards.Table.Fields.
func (t *Table) Fields() []batch.Field { return t.rows.Fields() }

// Columns implements shards.Table.Columns.
func (t *Table) Columns() []Column { return t.columns }

// Categories implements shards.Table.Categories.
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

// Nulls implements shards.Table.Nulls.
func (t *Table) Nulls() []int { return t.rows.Nulls() }

// Null implements shards.Table.Null.
func (t *Table) Null(column, row int) bool {
	null, _, _ := t.rows.Null(column, row) // Read returns the error
	return null
}

// Lengths implements shards.Table.Lengths.
func (t *Table) Lengths(column string) ([]int, error) { return t.rows.Lengths(column) }

// Verify implements shards.Table.Verify.
func (t *Table) Verify(ctx context.Context) error { return t.rows.Verify(ctx) }

// Close implements shards.Table.Close.
func (t *Table) Close() error {
	defer t.unpin()
	if t.originals != nil {
		return errors.Join(t.originals.close(), t.rows.Close())
	}
	return t.rows.Close()
}

// Footprint describes the disk space that the table's chunks use in the cache. Package pipeline uses it to check
// that a sampling order stays within the cache size limit. It returns nil unless chunks are fetched and evicted
// while the table is read.
func (t *Table) Footprint() footprint.Table { return t.footprint }

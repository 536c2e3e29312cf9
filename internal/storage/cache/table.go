package cache

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/cache/residency"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// completeTable is a mapped.Reader for a dataset that is fully available: either all chunks are decoded and protected
// from eviction, or the source files are read in place.
type completeTable struct {
	*mapped.Table
	dataset *dataset
	account *cachedir.Account
}

func (c completeTable) File(row int) string { return c.dataset.sourceFile(row) }

func (c completeTable) Close() error {
	defer c.account.Close()
	return c.Table.Close()
}

// Lazy is a mapped.Reader that decodes and evicts a dataset's chunks on demand.
type Lazy struct {
	*residency.Table
	dataset *dataset
}

// Bytes implements mapped.Reader.
func (t *Lazy) Bytes() int64 { return t.dataset.totalBytes() }

// Rows implements mapped.Reader.
func (t *Lazy) Rows() []int { return t.dataset.shardRows() }

// File implements mapped.Reader.
func (t *Lazy) File(row int) string { return t.dataset.sourceFile(row) }

// Categories returns the category names of each categorical column in r, or nil if there are no such columns.
func Categories(r mapped.Reader) map[string][]string {
	if d := datasetOf(r); d != nil && len(d.meta.Categories) > 0 {
		return d.meta.Categories
	}
	return nil
}

// MayLackKeys reports whether the source rows may contain JSON keys that have no column in r. A key whose value is
// always null gets no column, because its type is unknown.
func MayLackKeys(r mapped.Reader) bool {
	d := datasetOf(r)
	return d != nil && !d.opts.Read.Whole && !d.meta.Flat && d.format.HasJSON(d.files)
}

// Units implements shards.Table.Units.
func Units(r mapped.Reader) []int {
	if d := datasetOf(r); d != nil {
		return slices.Clone(d.meta.Units)
	}
	return r.Rows()
}

// datasetOf returns the dataset underlying r, or nil if r reads Arrow files directly, without the cache.
func datasetOf(r mapped.Reader) *dataset {
	switch r := r.(type) {
	case completeTable:
		return r.dataset
	case *Lazy:
		return r.dataset
	}
	return nil
}

// ValueFile implements storage.Table.ValueFile.
func ValueFile(r mapped.Reader, column, row int) string {
	if d := datasetOf(r); d == nil || d.folder == nil {
		return ""
	}
	if lazy, ok := r.(*Lazy); ok {
		return lazy.ValueFile(column, row)
	}
	return r.(completeTable).ValueFile(column, row)
}

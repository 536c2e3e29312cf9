package shards

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// SetMemory replaces the size of the memory until restore is called.
func SetMemory(n int64) (restore func()) {
	before := mapped.Memory
	mapped.Memory = func() int64 { return n }
	return func() { mapped.Memory = before }
}

// SetDiskFree replaces the function that measures the disk until restore is called.
func SetDiskFree(f func(dir string) (free, size int64)) (restore func()) {
	before := cachedir.DiskFree
	cachedir.DiskFree = f
	return func() { cachedir.DiskFree = before }
}

// SetMaxFiles replaces the limit of mapped files until restore is called.
func SetMaxFiles(n int) (restore func()) {
	before := mapped.MaxFiles
	mapped.MaxFiles = func() int { return n }
	return func() { mapped.MaxFiles = before }
}

// SetSmall replaces the size of data that Open decodes at once until restore is called.
func SetSmall(n int64) (restore func()) {
	before := cache.MaxEagerBytes
	cache.MaxEagerBytes = n
	return func() { cache.MaxEagerBytes = before }
}

// SetJoinedParts replaces the number of parts that joining leaves until restore is called.
func SetJoinedParts(n int64) (restore func()) {
	before := cache.MinJoinedChunks
	cache.MinJoinedChunks = n
	return func() { cache.MinJoinedChunks = before }
}

// AwaitCopy waits for the row-wise copy of Arrow files, and reports whether it is read.
func (t *Table) AwaitCopy() bool { return t.rows.(*mapped.Table).AwaitCopy() }

// WritePacked writes rows like Write, but stores small columns side by side, as decoded
// data is stored. null says which rows are null, for each column.
func (w *Writer) WritePacked(null [][]bool, columns ...batch.Column) error {
	w.shards.Config.Pack = true
	return w.shards.Write(columns, nullRows(null))
}

// WriteMasked writes rows of which some are null.
func (w *Writer) WriteMasked(null [][]bool, columns ...batch.Column) error {
	return w.shards.Write(columns, nullRows(null))
}

func nullRows(null [][]bool) (all []ipcfile.Null) {
	for _, rows := range null {
		all = append(all, ipcfile.Null{Rows: rows})
	}
	return all
}

package storage

import (
	"runtime"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// SetMemory overrides the detected memory size, in bytes, until restore is called.
func SetMemory(n int64) (restore func()) {
	before := mapped.Memory
	mapped.Memory = func() int64 { return n }
	return func() { mapped.Memory = before }
}

// SetDiskFree overrides the function that reports free and total disk space until restore is called.
func SetDiskFree(f func(dir string) (free, size int64)) (restore func()) {
	before := cachedir.DiskFree
	cachedir.DiskFree = f
	return func() { cachedir.DiskFree = before }
}

// SetMaxFiles overrides the maximum number of memory-mapped files until restore is called. It does nothing on Windows,
// which has no such limit, so that files are never mapped on demand there.
func SetMaxFiles(n int) (restore func()) {
	if runtime.GOOS == "windows" {
		return func() {}
	}
	before := mapped.MaxFiles
	mapped.MaxFiles = func() int { return n }
	return func() { mapped.MaxFiles = before }
}

// SetMaxEagerBytes overrides the size of the largest dataset that Open decodes up front. Calling restore undoes the
// change.
func SetMaxEagerBytes(n int64) (restore func()) {
	before := cache.MaxEagerBytes
	cache.MaxEagerBytes = n
	return func() { cache.MaxEagerBytes = before }
}

// SetMinJoinedChunks overrides cache.MinJoinedChunks, so that small files are merged into chunks of at most 1/n of
// the dataset. Calling restore undoes the change.
func SetMinJoinedChunks(n int64) (restore func()) {
	before := cache.MinJoinedChunks
	cache.MinJoinedChunks = n
	return func() { cache.MinJoinedChunks = before }
}

// AwaitCopy waits for the background task that builds a row-major copy of the Arrow files, and reports whether the
// table now reads from that copy.
func (t *Table) AwaitCopy() bool { return t.rows.(*mapped.Table).AwaitCopy() }

// WritePacked is like Write, but stores small columns together in row-major order, as the cache does. null[c][r]
// indicates whether row r of column c is null.
func (w *Writer) WritePacked(null [][]bool, columns ...batch.Column) error {
	w.shards.Config.Pack = true
	return w.shards.Write(columns, convertNullMasks(null))
}

// WriteMasked is like Write, but marks row r of column c as null if null[c][r] is true.
func (w *Writer) WriteMasked(null [][]bool, columns ...batch.Column) error {
	return w.shards.Write(columns, convertNullMasks(null))
}

// convertNullMasks converts each column's null mask to an ipcfile.Null.
func convertNullMasks(null [][]bool) (all []ipcfile.Null) {
	for _, rows := range null {
		all = append(all, ipcfile.Null{Rows: rows})
	}
	return all
}

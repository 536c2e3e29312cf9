package shards

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// SetMemory replaces the size of the memory until restore is called.
func SetMemory(n int64) (restore func()) {
	before := memory
	memory = func() int64 { return n }
	return func() { memory = before }
}

// SetDiskFree replaces the function that measures the disk until restore is called.
func SetDiskFree(f func(dir string) (free, size int64)) (restore func()) {
	before := cachedir.DiskFree
	cachedir.DiskFree = f
	return func() { cachedir.DiskFree = before }
}

// SetMaxFiles replaces the limit of mapped files until restore is called.
func SetMaxFiles(n int) (restore func()) {
	before := maxFiles
	maxFiles = func() int { return n }
	return func() { maxFiles = before }
}

// SetSmall replaces the size of data that Open decodes at once until restore is called.
func SetSmall(n int64) (restore func()) {
	before := small
	small = n
	return func() { small = before }
}

// SetJoinedParts replaces the number of parts that joining leaves until restore is called.
func SetJoinedParts(n int64) (restore func()) {
	before := joinedParts
	joinedParts = n
	return func() { joinedParts = before }
}

// WritePacked writes rows like Write, but stores small columns side by side, as decoded
// data is stored. null says which rows are null, for each column.
func (w *Writer) WritePacked(null [][]bool, columns ...batch.Column) error {
	w.cfg.pack = true
	return w.write(columns, nullRows(null))
}

// WriteNulls writes rows of which some are null.
func (w *Writer) WriteNulls(null [][]bool, columns ...batch.Column) error {
	return w.write(columns, nullRows(null))
}

func nullRows(null [][]bool) (all []ipcfile.Null) {
	for _, rows := range null {
		all = append(all, ipcfile.Null{Rows: rows})
	}
	return all
}

package decode

import (
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Estimator returns a function that estimates the size of the wanted columns, given a row count and the total size of
// all columns.
func Estimator(all []format.Column, wanted format.Wanted) func(rows int, bytes int64) int64 {
	selected := wanted.Filter(all)
	if len(selected) == len(all) {
		return func(_ int, bytes int64) int64 { return bytes }
	}
	rowBytes := FixedBytes(all)
	selectedRowBytes := FixedBytes(selected)
	share := 1.0
	switch {
	case maxSizeClass(selected) == 0:
		share = 0
	case maxSizeClass(selected) < maxSizeClass(all): // for example, captions without their images
		share = 0.1
	}
	return func(rows int, bytes int64) int64 {
		return min(bytes, int64(rows)*selectedRowBytes+int64(share*float64(max(0, bytes-int64(rows)*rowBytes))))
	}
}

// FixedBytes returns the size of one row, excluding variable-length columns.
func FixedBytes(columns []format.Column) (n int64) {
	for _, c := range columns {
		n += int64(max(c.RowBytes(), 0))
	}
	return n
}

// maxSizeClass ranks columns by the likely size of their largest values. It returns 2 if any column holds images or
// binary data, 1 if any holds text or variable-length lists, and 0 otherwise.
func maxSizeClass(columns []format.Column) (class int) {
	for _, c := range columns {
		if c.Kind == ipcfile.Image || c.Kind == ipcfile.Bytes {
			return 2
		} else if c.Ragged() {
			class = 1
		}
	}
	return class
}

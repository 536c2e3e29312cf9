package decode

import (
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Estimator returns a function that guesses how many of the bytes of some rows are in the wanted
// columns.
func Estimator(all []format.Column, wanted format.Wanted) func(rows int, bytes int64) int64 {
	some := wanted.Of(all)
	if len(some) == len(all) {
		return func(_ int, bytes int64) int64 { return bytes }
	}
	row := FixedBytes(all)
	chosen := FixedBytes(some)
	share := 1.0
	switch {
	case largest(some) == 0:
		share = 0
	case largest(some) < largest(all): // such as captions beside photos
		share = 0.1
	}
	return func(rows int, bytes int64) int64 {
		return min(bytes, int64(rows)*chosen+int64(share*float64(max(0, bytes-int64(rows)*row))))
	}
}

// FixedBytes returns the size of a row without its ragged columns.
func FixedBytes(columns []format.Column) (n int64) {
	for _, c := range columns {
		n += int64(max(c.RowBytes(), 0))
	}
	return n
}

// largest returns 2 if a column has files, 1 if one has text or lists, and else 0.
func largest(columns []format.Column) (class int) {
	for _, c := range columns {
		if c.Kind == ipcfile.Image || c.Kind == ipcfile.Bytes {
			return 2
		} else if c.Ragged() {
			class = 1
		}
	}
	return class
}

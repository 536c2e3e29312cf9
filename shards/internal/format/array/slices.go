package array

import (
	"context"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// sliceBytes is the least size of a slice, so none is joined with a small file. Indexes and saved
// positions depend on it.
const sliceBytes = 32 << 20

// sliced is sideBySide, but splits large arrays into parts that can be fetched alone. It does so only
// for Groups: other readers take all rows, and a whole file is checked against the server's checksum.
func sliced(s *format.Set, arrays []array) ([]format.Part, error) {
	whole, err := sideBySide(arrays)
	grouped := s.Shared != nil || s.Learned != nil
	if err != nil || !grouped || whole.Bytes < 2*sliceBytes || slices.ContainsFunc(arrays, func(a array) bool { return a.plain == nil }) {
		return []format.Part{whole}, err
	}
	least := 1 + (sliceBytes-1)/int(whole.Bytes/int64(whole.Rows))
	parts, done := make([]format.Part, whole.Rows/least), 0
	for k := range parts {
		some := slices.Clone(arrays)
		first := done
		rows := (whole.Rows - done) / (len(parts) - k)
		for i := range some {
			some[i].keepRows(first, rows)
		}
		if parts[k], err = sideBySide(some); err != nil {
			return nil, err
		}
		parts[k].FileOf = func(row int) (string, int) { return whole.Name, first + row }
		parts[k].Continues, done = k > 0, done+rows
	}
	return parts, nil
}

// storedIn allows slices if the file isn't compressed, and has the expected size.
func (a *array) storedIn(f *format.File, size int) {
	if format.Uncompressed(f.Name) == f.Name && f.Size == int64(size) && !a.fortran {
		a.plain = f
	}
}

// keepRows leaves only some rows.
func (a *array) keepRows(first, rows int) {
	file, size := a.plain.File, int64(a.RowBytes())
	begin := int64(a.begin) + int64(first)*size
	a.first, a.rows = first, rows
	a.open = func(ctx context.Context) (io.ReadCloser, error) {
		r, err := source.Open(ctx, file)
		if err != nil {
			return nil, err
		}
		in := source.Concat(r, source.Span{Begin: begin, End: begin + int64(rows)*size})
		return format.ReadCloser(in, in, r), nil
	}
}

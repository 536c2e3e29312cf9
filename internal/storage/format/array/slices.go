package array

import (
	"context"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// minSliceBytes is the minimum size of the row ranges into which a large array is split. It is large enough that no
// range is merged with a small file. Indexes and saved positions depend on this value.
const minSliceBytes = 32 << 20

// splitIntoParts combines the arrays into one table, and splits a large table into row ranges that can be fetched
// independently. It splits only datasets that are opened through format.Groups. Other callers read all rows anyway,
// and reading a whole file allows verifying the server's checksum.
func splitIntoParts(s *format.Set, arrays []array) ([]format.Part, error) {
	whole, err := newPart(arrays)
	grouped := s.Shared != nil || s.Learned != nil
	shouldSplit := grouped && whole.Bytes >= 2*minSliceBytes
	isSequentialOnly := func(a array) bool { return a.seekableFile == nil }
	if err != nil || !shouldSplit || slices.ContainsFunc(arrays, isSequentialOnly) {
		return []format.Part{whole}, err
	}
	minRows := 1 + (minSliceBytes-1)/int(whole.Bytes/int64(whole.Rows))
	parts, done := make([]format.Part, whole.Rows/minRows), 0
	for k := range parts {
		subarrays := slices.Clone(arrays)
		first := done
		rows := (whole.Rows - done) / (len(parts) - k)
		for i := range subarrays {
			subarrays[i].restrictToRows(first, rows)
		}
		if parts[k], err = newPart(subarrays); err != nil {
			return nil, err
		}
		parts[k].FileOf = func(row int) (string, int) { return whole.Name, first + row }
		parts[k].Continues, done = k > 0, done+rows
	}
	return parts, nil
}

// enableRangeReads records that row ranges can be read directly from f, provided that f is uncompressed, row-major
// and exactly size bytes long.
func (a *array) enableRangeReads(f *format.File, size int) {
	if format.TrimCompression(f.Name) == f.Name && f.Size == int64(size) && !a.isFortranOrder {
		a.seekableFile = f
	}
}

// restrictToRows narrows the array to the row range [first, first+rows). a.seekableFile must be set.
func (a *array) restrictToRows(first, rows int) {
	file, size := a.seekableFile.File, int64(a.RowBytes())
	begin := int64(a.dataOffset) + int64(first)*size
	a.firstRow, a.rows = first, rows
	a.open = func(ctx context.Context) (io.ReadCloser, error) {
		r, err := source.Open(ctx, file)
		if err != nil {
			return nil, err
		}
		in := source.Concat(r, source.Span{Begin: begin, End: begin + int64(rows)*size})
		return format.ReadCloser(in, in, r), nil
	}
}

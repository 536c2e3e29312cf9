package array

import (
	"errors"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// transposeReader reads an array that is stored in column-major (Fortran) order, and returns its values in row-major
// (C) order.
type transposeReader struct {
	io.ReaderAt
	io.Closer
	itemSize, rows int // the bytes per value, and the number of rows in the array
	rowShape       []int
	columnIndex    []int // for each value in an output row, the index of the stored column that contains it
	nextRow        int   // the next row to transpose
	block          []byte
	unread         []byte // the suffix of block that Read has not returned yet
}

// transpose returns a row-major reader for the column-major array that it reads from src. It copies the array to a
// temporary file, and closes src.
func transpose(src io.ReadCloser, itemSize int, shape []int) (io.ReadCloser, error) {
	defer src.Close()
	file, stored, err := format.CopyToTempFile(src)
	if err != nil {
		return nil, err
	}
	if cappedByteSize(itemSize, shape) > int(stored) {
		return nil, errors.Join(format.ExplainEOF(io.EOF), file.Close())
	}
	return newTransposeReader(file, file, itemSize, shape), nil
}

// newTransposeReader returns a row-major reader for the column-major array in r. Each value occupies itemSize bytes.
func newTransposeReader(r io.ReaderAt, c io.Closer, itemSize int, shape []int) *transposeReader {
	return &transposeReader{ReaderAt: r, Closer: c, itemSize: itemSize, rows: shape[0], rowShape: shape[1:]}
}

// buildIndex sets t.columnIndex.
func (t *transposeReader) buildIndex() error {
	index, step := []int{0}, 1
	for _, n := range t.rowShape {
		at, err := memory.Grow([]int(nil), len(index)*n)
		if err != nil {
			return err
		}
		for _, first := range index {
			for i := range n {
				at = append(at, first+i*step)
			}
		}
		index, step = at, step*n
	}
	t.columnIndex = index
	return nil
}

// Read implements io.Reader.
func (t *transposeReader) Read(b []byte) (_ int, err error) {
	if len(t.unread) == 0 {
		if t.nextRow == t.rows || slices.Contains(t.rowShape, 0) {
			return 0, io.EOF
		}
		if t.columnIndex == nil {
			if err := t.buildIndex(); err != nil {
				return 0, err
			}
		}
		width := t.itemSize * len(t.columnIndex)
		n := min(t.rows-t.nextRow, max(min(4096, 256*format.BlockBytes/width+1), 16*format.BlockBytes/width))
		if t.block, err = format.ReuseOrReserve(t.block, n*width); err != nil {
			return 0, err
		}
		column := make([]byte, n*t.itemSize)
		for i, at := range t.columnIndex {
			if _, err := t.ReadAt(column, int64((at*t.rows+t.nextRow)*t.itemSize)); err != nil {
				return 0, err
			}
			for k := range n {
				copy(t.block[k*width+i*t.itemSize:][:t.itemSize], column[k*t.itemSize:])
			}
		}
		t.unread, t.nextRow = t.block, t.nextRow+n
	}
	n := copy(b, t.unread)
	t.unread = t.unread[n:]
	return n, nil
}

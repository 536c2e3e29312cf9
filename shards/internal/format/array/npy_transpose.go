package array

import (
	"errors"
	"io"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// transposeReader reads an array that is stored in column-major (Fortran) order, and returns its values in row-major
// (C) order.
type transposed struct {
	io.ReaderAt
	io.Closer
	size, rows int   // the bytes per value, and the number of rows in the array
	at         []int // for each value in an output row, the index of the stored column that contains it
	row        int   // the next row to transpose
	block      []byte
	left       []byte // the suffix of block that Read has not returned yet
}

// transpose returns a row-major reader for the column-major array that it reads from src. It copies the array to a
// temporary file, and closes src.
func transpose(in io.ReadCloser, size int, shape []int) (io.ReadCloser, error) {
	defer in.Close()
	file, stored, err := format.Temporary(in)
	if err != nil {
		return nil, err
	}
	if product(size, shape) > int(stored) {
		return nil, errors.Join(format.Truncated(io.EOF), file.Close())
	}
	return newTransposed(file, file, size, shape), nil
}

// newTransposeReader returns a row-major reader for the column-major array in r. Each value occupies itemSize bytes.
func newTransposed(r io.ReaderAt, c io.Closer, size int, shape []int) *transposed {
	t := &transposed{ReaderAt: r, Closer: c, size: size, rows: shape[0], at: []int{0}}
	if t.rows == 0 {
		return t
	}
	step := 1
	for _, n := range shape[1:] {
		var at []int
		for _, first := range t.at {
			for i := range n {
				at = append(at, first+i*step)
			}
		}
		t.at, step = at, step*n
	}
	return t
}

// Read implements io.Reader.
func (t *transposed) Read(b []byte) (int, error) {
	if len(t.left) == 0 {
		width := t.size * len(t.at)
		n := min(t.rows-t.row, max(min(4096, 256*format.BlockBytes/width+1), 16*format.BlockBytes/width))
		if n == 0 || width == 0 {
			return 0, io.EOF
		}
		t.block = make([]byte, n*width)
		column := make([]byte, n*t.size)
		for i, at := range t.at {
			if _, err := t.ReadAt(column, int64((at*t.rows+t.row)*t.size)); err != nil {
				return 0, err
			}
			for k := range n {
				copy(t.block[k*width+i*t.size:][:t.size], column[k*t.size:])
			}
		}
		t.left, t.row = t.block, t.row+n
	}
	n := copy(b, t.left)
	t.left = t.left[n:]
	return n, nil
}

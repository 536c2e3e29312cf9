package format

import (
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// SwapBytes reverses, in place, the byte order of each size-byte value in data.
func SwapBytes(data []byte, size int) {
	for ; len(data) >= size; data = data[size:] {
		slices.Reverse(data[:size])
	}
}

// NoEOF converts io.EOF to io.ErrUnexpectedEOF. It returns other errors unchanged.
func NoEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// ReadMost reads exactly n bytes from in and appends them to b. It grows b as the data arrives, so a corrupt length
// cannot cause a huge allocation.
func ReadMost(in io.Reader, b []byte, n int) ([]byte, error) {
	for want := n; want > 0; {
		step := min(want, max(BlockBytes, len(b)))
		begin := len(b)
		b = slices.Grow(b, step)[:begin+step]
		if _, err := io.ReadFull(in, b[begin:]); err != nil {
			return b, NoEOF(err)
		}
		want -= step
	}
	return b, nil
}

// AppendJSON appends the JSON encoding of v to dst, without escaping HTML characters such as < and &.
func AppendJSON(dst []byte, v any) ([]byte, error) { return stablejson.Append(dst, v) }

// FromLittleEndian returns the column a with data, which is little-endian, as its only row. It fails if the size of
// data does not match a's type and shape. On big-endian machines, it swaps the bytes of data in place.
func FromLittleEndian(a batch.Column, data []byte) (batch.Column, error) {
	a.Name = "array"
	if _, err := batch.NewLayout([]batch.Field{a.Field}, 1); err != nil || a.RowBytes() != len(data) {
		return a, fmt.Errorf("array type %v and shape %v do not match the data size (%d bytes)", a.Type, a.Shape, len(data))
	}
	if BigEndian {
		SwapBytes(data, a.Type.Size())
	}
	a.Data = data
	return a, nil
}

// ReuseOrMake returns a slice of length n with unspecified contents. It reuses the memory of b if b has enough
// capacity.
func ReuseOrMake[T any](b []T, n int) []T {
	if n <= cap(b) {
		return b[:n]
	}
	b = make([]T, n, n+n/8) // the next request may be slightly larger
	if bytes, ok := any(b).([]byte); ok {
		mmap.Huge(bytes)
	}
	return b
}

// BigEndian is true on big-endian machines.
var BigEndian = binary.NativeEndian.Uint16([]byte{0, 1}) == 1

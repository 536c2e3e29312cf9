package format

import (
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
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

// ReadMost reads exactly n bytes from in and appends them to b. It grows b as the first few MiB arrive, so a corrupt
// length in a small file cannot cause a huge allocation. It returns an error if the rest doesn't fit in memory.
func ReadMost(in io.Reader, b []byte, n int) (_ []byte, err error) {
	for want := n; want > 0; {
		step := min(want, max(BlockBytes, len(b)))
		if len(b) >= memory.Large/2 { // further doubling would leave as much garbage as there is data
			step = min(want, MaxBlockBytes)
		}
		begin := len(b)
		if b, err = memory.Grow(b, step); err != nil {
			return b, err
		}
		b = b[:begin+step]
		if _, err := io.ReadFull(in, b[begin:]); err != nil {
			return b, NoEOF(err)
		}
		want -= step
	}
	return b, nil
}

// ReadValue reads a value of unknown size from in into the memory of b. It stops soon after MaxBlockBytes, because
// [Rows.Set] rejects larger values.
func ReadValue(in io.Reader, b []byte) (_ []byte, err error) {
	for b = b[:0]; len(b) <= MaxBlockBytes && err == nil; {
		if len(b) == cap(b) {
			if b, err = memory.Grow(b, max(4<<10, len(b)/2)); err != nil {
				return b, err
			}
		}
		var n int
		n, err = in.Read(b[len(b):cap(b)])
		b = b[:len(b)+n]
	}
	if err == io.EOF {
		return b, nil
	}
	return b, err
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

// ReuseOrReserve is like [ReuseOrMake] for a size that a file chooses. It returns an error if n bytes don't fit in memory.
func ReuseOrReserve(b []byte, n int) ([]byte, error) {
	if n <= cap(b) || n < memory.Large {
		return ReuseOrMake(b, n), nil
	}
	b, err := memory.Grow(b[:0], n)
	if err != nil {
		return nil, err
	}
	mmap.Huge(b[:n])
	return b[:n], nil
}

// BigEndian is true on big-endian machines.
var BigEndian = binary.NativeEndian.Uint16([]byte{0, 1}) == 1

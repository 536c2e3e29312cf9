package format

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// SwapBytes reverses the bytes of each value.
func SwapBytes(data []byte, size int) {
	for ; len(data) >= size; data = data[size:] {
		slices.Reverse(data[:size])
	}
}

// NoEOF returns the error of a read that had to succeed.
func NoEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// ReadMost appends n bytes to b. It doesn't allocate much more than there is to read.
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

// AppendJSON appends a value as JSON, with < and & as they are.
func AppendJSON(to []byte, v any) ([]byte, error) {
	out := bytes.NewBuffer(to)
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSuffix(out.Bytes(), []byte("\n")), err
}

// LittleEndian returns the array with little-endian data, which it may change.
func LittleEndian(a batch.Column, data []byte) (batch.Column, error) {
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

// Sized returns n values of any content, in the memory of b if that suffices.
func Sized[T any](b []T, n int) []T {
	if n <= cap(b) {
		return b[:n]
	}
	b = make([]T, n, n+n/8) // the next may be a little larger
	if bytes, ok := any(b).([]byte); ok {
		mmap.Huge(bytes)
	}
	return b
}

// BigEndian says whether this machine is big-endian.
var BigEndian = binary.NativeEndian.Uint16([]byte{0, 1}) == 1

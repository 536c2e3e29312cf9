package array

import (
	"bytes"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// DecodeNPY decodes the contents of a .npy file into a value for Rows.Set. It may modify content. For object arrays
// and structured arrays, it returns the file's bytes undecoded.
func DecodeNPY(content []byte) (any, error) {
	if len(content) < 12 {
		return nil, errNotNPY
	}
	begin, size, err := locateNPYHeader(content)
	if err != nil {
		return nil, err
	}
	if begin+size > len(content) {
		return nil, format.ExplainEOF(io.EOF)
	}
	h, err := parseNPYHeader(content[begin : begin+size])
	if err != nil {
		return nil, err
	}
	f, data := h.fields[0], content[begin+size:]
	c := f.column("", h.shape)
	if f.name != "" || f.typ == 0 && c.Kind == "" {
		return content, nil
	}
	if cappedByteSize(h.size, h.shape) != len(data) {
		return nil, fmt.Errorf("array shape %v with item size %d does not match the data size (%d bytes)",
			h.shape, h.size, len(data))
	}
	if h.isFortranOrder && len(h.shape) > 1 && len(data) > 0 {
		if data, err = io.ReadAll(newTransposeReader(bytes.NewReader(data), nil, h.size, h.shape)); err != nil {
			return nil, err
		}
	}
	c.Rows = 1
	if f.typ == 0 {
		f.fillColumn(&c, data, h.size, h.shape)
		return c.Value(0), nil
	}
	if f.needsByteSwap {
		format.SwapBytes(data, f.size)
	}
	return format.FromLittleEndian(c.Column, data)
}

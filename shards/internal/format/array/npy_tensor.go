package array

import (
	"bytes"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// DecodeNPY decodes the contents of a .npy file into a value for Rows.Set. It may modify content. For object arrays
// and structured arrays, it returns the file's bytes undecoded.
func NPYValue(text []byte) (any, error) {
	if len(text) < 12 {
		return nil, errNotNPY
	}
	begin, size, err := headerOfNPY(text)
	if err != nil {
		return nil, err
	}
	if begin+size > len(text) {
		return nil, format.Truncated(io.EOF)
	}
	h, err := parseNPY(text[begin : begin+size])
	if err != nil {
		return nil, err
	}
	f, data := h.fields[0], text[begin+size:]
	c := f.column("", h.shape)
	if f.name != "" || f.typ == 0 && c.Kind == "" {
		return text, nil
	}
	if product(h.size, h.shape) != len(data) {
		return nil, fmt.Errorf("array shape %v with item size %d does not match the data size (%d bytes)",
			h.shape, h.size, len(data))
	}
	if h.fortran && len(h.shape) > 1 && len(data) > 0 {
		if data, err = io.ReadAll(newTransposed(bytes.NewReader(data), nil, h.size, h.shape)); err != nil {
			return nil, err
		}
	}
	c.Rows = 1
	if f.typ == 0 {
		f.fill(&c, data, h.size, h.shape)
		return c.Value(0), nil
	}
	if f.swapped {
		format.SwapBytes(data, f.size)
	}
	return format.LittleEndian(c.Column, data)
}

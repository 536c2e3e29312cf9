package array

import (
	"bytes"
	"encoding/binary"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// column returns an empty column with the field's type. rowShape is the array's shape without its first dimension.
// The column's Kind is empty if the field is not supported.
func (f npyField) column(name string, rowShape []int) format.Column {
	c := format.Column{Column: batch.Column{Field: batch.Field{Name: name, Type: f.typ, Shape: slices.Concat(rowShape, f.shape)}}, Unit: f.unit}
	switch {
	case cappedByteSize(f.size, c.Shape) == 0:
	case f.typ != 0 && f.code == 'b':
		c.Kind = ipcfile.Bool
	case f.typ != 0:
		c.Kind = ipcfile.Number
	case f.code != 'U' && f.code != 'S':
	case len(c.Shape) > 0:
		c = format.BytesColumn(name, ipcfile.JSON)
	case f.code == 'U':
		c = format.BytesColumn(name, ipcfile.Text)
	default:
		c = format.BytesColumn(name, ipcfile.Bytes)
	}
	return c
}

// fillColumn extracts this field from each array element in items, and stores the values in c. c.Rows must already be
// set. rowShape is the array's shape without its first dimension.
func (f npyField) fillColumn(c *format.Column, items []byte, itemSize int, rowShape []int) {
	n := cappedByteSize(f.size, f.shape)
	values := make([]byte, 0, len(items)/itemSize*n)
	for item := range slices.Chunk(items, itemSize) {
		values = append(values, item[f.offset:][:n]...)
	}
	if f.typ != 0 {
		c.Data = values
		if f.needsByteSwap {
			format.SwapBytes(values, f.size)
		}
		return
	}
	c.Data, c.Offsets = c.Data[:0], append(c.Offsets[:0], 0)
	for row := range slices.Chunk(values, len(values)/c.Rows) {
		if c.Kind == ipcfile.JSON {
			c.Data, _ = format.AppendJSON(c.Data, f.toNestedLists(row, slices.Concat(rowShape, f.shape))) // encoding strings cannot fail
		} else {
			c.Data = f.appendString(c.Data, row)
		}
		c.Offsets = append(c.Offsets, int32(len(c.Data)))
	}
}

// appendString appends a fixed-width NumPy string to dst, without its zero padding. It converts Unicode strings from
// UTF-32 to UTF-8.
func (f npyField) appendString(dst, value []byte) []byte {
	if f.code == 'S' {
		return append(dst, bytes.TrimRight(value, "\x00")...)
	}
	if f.needsByteSwap {
		format.SwapBytes(value, 4)
	}
	for char := range slices.Chunk(value[:(len(bytes.TrimRight(value, "\x00"))+3)&^3], 4) {
		dst = utf8.AppendRune(dst, rune(binary.LittleEndian.Uint32(char)))
	}
	return dst
}

// toNestedLists converts an array of fixed-width strings with the given shape to nested slices, for encoding as JSON.
// A string that is not valid UTF-8 stays a []byte, which JSON encodes as base64.
func (f npyField) toNestedLists(values []byte, shape []int) any {
	if len(shape) == 0 {
		text := f.appendString(nil, values)
		if utf8.Valid(text) {
			return string(text)
		}
		return text
	}
	var list []any
	for inner := range slices.Chunk(values, len(values)/shape[0]) {
		list = append(list, f.toNestedLists(inner, shape[1:]))
	}
	return list
}

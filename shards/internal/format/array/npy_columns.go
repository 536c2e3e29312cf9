package array

import (
	"bytes"
	"encoding/binary"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// column returns the column of a field, without rows. outer is the shape of the items in a row.
// Its Kind is empty if no column holds the values.
func (f npyField) column(name string, outer []int) format.Column {
	c := format.Column{Column: batch.Column{Field: batch.Field{Name: name, Type: f.typ, Shape: slices.Concat(outer, f.shape)}}, Unit: f.unit}
	switch {
	case product(f.size, c.Shape) == 0:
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

// fill sets the values of the field's column, which has c.Rows rows, from items of a size.
func (f npyField) fill(c *format.Column, items []byte, size int, outer []int) {
	n := product(f.size, f.shape)
	values := make([]byte, 0, len(items)/size*n)
	for item := range slices.Chunk(items, size) {
		values = append(values, item[f.offset:][:n]...)
	}
	if f.typ != 0 {
		c.Data = values
		if f.swapped {
			format.SwapBytes(values, f.size)
		}
		return
	}
	c.Data, c.Offsets = c.Data[:0], append(c.Offsets[:0], 0)
	for row := range slices.Chunk(values, len(values)/c.Rows) {
		if c.Kind == ipcfile.JSON {
			c.Data, _ = format.AppendJSON(c.Data, f.lists(row, slices.Concat(outer, f.shape))) // strings can be encoded
		} else {
			c.Data = f.appendString(c.Data, row)
		}
		c.Offsets = append(c.Offsets, int32(len(c.Data)))
	}
}

// appendString appends a string without the zeros that pad it. Text is stored as UTF-32.
func (f npyField) appendString(to, value []byte) []byte {
	if f.code == 'S' {
		return append(to, bytes.TrimRight(value, "\x00")...)
	}
	if f.swapped {
		format.SwapBytes(value, 4)
	}
	for char := range slices.Chunk(value[:(len(bytes.TrimRight(value, "\x00"))+3)&^3], 4) {
		to = utf8.AppendRune(to, rune(binary.LittleEndian.Uint32(char)))
	}
	return to
}

// lists returns strings as nested lists for JSON. Bytes become base64 unless they are text.
func (f npyField) lists(values []byte, shape []int) any {
	if len(shape) == 0 {
		text := f.appendString(nil, values)
		if utf8.Valid(text) {
			return string(text)
		}
		return text
	}
	var list []any
	for inner := range slices.Chunk(values, len(values)/shape[0]) {
		list = append(list, f.lists(inner, shape[1:]))
	}
	return list
}

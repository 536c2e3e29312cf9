package format

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Encode fills c, a column of kind ipcfile.Value, by calling add to encode each of its c.Rows rows.
func Encode(c Column, add func(to *value.Buffer, row int)) Column {
	var values value.Buffer
	c.Offsets = make([]int32, c.Rows+1)
	for i := range c.Rows {
		if size := len(values); i > 0 && cap(values)-size < size/i { // append would grow large buffers in small steps
			values = slices.Grow(values, min(size/i*(c.Rows-i)*9/8, 16*size, MaxBlockBytes))
		}
		add(&values, i)
		c.Offsets[i+1] = int32(len(values))
	}
	c.Data = values
	return c
}

// asValues re-encodes the rows of c for a column of kind ipcfile.Value.
func asValues(c Column) batch.Column {
	first := 0
	var null value.Nulls
	if c.NullValues != nil {
		null = func(i, n int) bool { return n == 1 && c.NullValues[first+i] }
	}
	return Encode(c, func(to *value.Buffer, row int) {
		to.Row(c.Column, string(c.Kind), row, null)
		first += len(c.Row(row).Data) / c.Type.Size()
	}).Column
}

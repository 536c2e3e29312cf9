package mapped

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
)

// prepareWrite returns an error if the Writer is closed or has failed, or if columns does not match the table's
// schema. The first successful call sets the schema.
func (w *Writer) prepareWrite(columns []batch.Column) error {
	if w.err != nil {
		return w.err
	}
	if w.temp == nil {
		return errors.New("shards: Write called after Close")
	}
	if w.index.Schema != nil {
		return checkColumns(columns, w.index.Schema, w.sizes)
	}
	fields := make([]batch.Field, len(columns))
	for i := range columns {
		fields[i] = columns[i].Field
	}
	if err := checkFields(fields); err != nil {
		return err
	}
	sizes, _ := schema.Sizes(fields)
	if err := checkColumns(columns, fields, sizes); err != nil {
		return err
	}
	w.setFields(fields)
	return nil
}

// checkFields returns an error if fields is not a valid schema for a shard file.
func checkFields(fields []batch.Field) error {
	if len(fields) == 0 {
		return errors.New("shards: a table must have at least one column")
	}
	for _, f := range fields {
		sizes := f.Shape
		if f.Ragged() {
			sizes = sizes[1:]
		}
		switch {
		case slices.ContainsFunc(sizes, func(d int) bool { return d < 1 || d > math.MaxInt32 }):
			return fmt.Errorf("shards: column %v: dimensions must be between 1 and 2147483647", f)
		case len(f.Shape) > 32: // Arrow's writer fails at 64 nesting levels
			return fmt.Errorf("shards: column %s has more than 32 dimensions", f.Name)
		case !utf8.ValidString(f.Name):
			return fmt.Errorf("shards: column name %q is not valid UTF-8", f.Name)
		}
	}
	if _, err := batch.NewLayout(fields, 1); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	return nil
}

// checkColumns returns an error unless the columns match fields, have equal row counts, and contain the right amount
// of data. sizes holds each field's bytes per row or list item.
func checkColumns(columns []batch.Column, fields []batch.Field, sizes []int) error {
	if len(columns) != len(fields) {
		return fmt.Errorf("shards: Write got %d columns, expected %d as in the first call: %v", len(columns), len(fields), fields)
	}
	for i := range columns {
		c, size := &columns[i], sizes[i]
		switch {
		case !c.Field.Equal(fields[i]):
			return fmt.Errorf("shards: column %d is %v, expected %v as in the first call to Write", i, c.Field, fields[i])
		case c.Rows != columns[0].Rows || c.Rows < 0:
			return fmt.Errorf("shards: column %s has %d rows, but column %s has %d", c.Name, c.Rows, columns[0].Name, columns[0].Rows)
		case c.Ragged():
			if err := checkRagged(c, size); err != nil {
				return err
			}
		case len(c.Data)%size != 0 || len(c.Data)/size != c.Rows:
			return fmt.Errorf("shards: column %s has %d bytes, expected %d rows of %d bytes", c.Name, len(c.Data), c.Rows, size)
		}
	}
	return nil
}

// checkRagged validates the offsets and row sizes of the variable-length column c. itemSize is the size of one list
// item in bytes.
func checkRagged(c *batch.Column, itemSize int) error {
	hasAllOffsets := len(c.Offsets) == c.Rows+1
	coversData := hasAllOffsets && c.Offsets[0] == 0 && int(c.Offsets[c.Rows])*itemSize == len(c.Data)
	if !coversData || !slices.IsSorted(c.Offsets) {
		return fmt.Errorf("shards: column %s has invalid offsets: "+
			"expected %d non-decreasing values from 0 to the number of items, which is len(Data) / %d",
			c.Name, c.Rows+1, itemSize)
	}
	for i := 0; i < c.Rows && len(c.Data) > maxRaggedBytes; i++ {
		if n := int(c.Offsets[i+1]-c.Offsets[i]) * itemSize; n > maxRaggedBytes {
			return fmt.Errorf("shards: column %s: row %d has %d bytes, which exceeds the limit of 1 GiB", c.Name, i, n)
		}
	}
	return nil
}

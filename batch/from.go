package batch

import "fmt"

// From returns a batch that contains a copy of the given columns. Create the columns with [Values] or
// [Ragged]; each must have one row per sample of the step. From returns an error if a column's Data
// or Offsets do not match its rows exactly.
func From(step Step, columns ...Column) (*Batch, error) {
	layout, err := layoutForColumns(columns, len(step.Samples))
	if err != nil {
		return nil, err
	}
	b, err := New(step, layout, nil)
	if err != nil {
		return nil, err
	}
	for i, c := range columns {
		dst := layout.At(b.Slab, i)
		copy(dst.Data, c.Data)
		if c.Ragged() {
			dst.Offsets[0] = 0 // in case the copy is empty: a column without rows need not have Offsets
			copy(dst.Offsets, c.Offsets)
		}
	}
	return b, nil
}

// layoutForColumns computes the memory layout of a batch made of the given columns. It returns an error if a column is
// malformed or does not have the given number of rows.
func layoutForColumns(columns []Column, rows int) (Layout, error) {
	fields := make([]Field, len(columns))
	var items []int // the item count of each ragged column
	for i, c := range columns {
		if c.Rows != rows {
			return Layout{}, fmt.Errorf("batch: column %v has %d rows, but the step has %d samples", c.Field, c.Rows, rows)
		}
		fields[i] = c.Field
		if c.Ragged() {
			n, err := c.checkOffsets()
			if err != nil {
				return Layout{}, err
			}
			items = append(items, n)
		}
	}
	layout, err := NewLayout(fields, rows, items...)
	if err != nil {
		return Layout{}, err
	}
	for i, c := range columns {
		span := &layout.spans[i] // the column's position in the slab, the batch's single buffer
		if err := c.checkDataSize(*span); err != nil {
			return Layout{}, err
		}
		span.isBool = c.Bool && c.Type == Uint8 // so that the batch's column has Bool set too
	}
	return layout, nil
}

// checkOffsets validates the row offsets of a variable-length column and returns the total number of items in all rows.
func (c Column) checkOffsets() (items int, err error) {
	if c.Rows == 0 && len(c.Offsets) == 0 {
		return 0, nil
	}
	if len(c.Offsets) != c.Rows+1 {
		return 0, fmt.Errorf("batch: column %v has %d Offsets for %d rows; "+
			"Offsets must contain the start of each row, followed by the total number of items",
			c.Field, len(c.Offsets), c.Rows)
	}
	if c.Offsets[0] != 0 {
		return 0, fmt.Errorf("batch: column %v: Offsets must start at 0, but start at %d; "+
			"trim Data to the column's rows and adjust the offsets", c.Field, c.Offsets[0])
	}
	for row := range c.Rows {
		if c.Offsets[row+1] < c.Offsets[row] {
			return 0, fmt.Errorf("batch: column %v: Offsets decrease from %d to %d in row %d; "+
				"each offset must be the start of a row, not its length", c.Field, c.Offsets[row], c.Offsets[row+1], row)
		}
	}
	return int(c.Offsets[c.Rows]), nil
}

// checkDataSize returns an error if the length of c.Data differs from the size of span, the byte range reserved for the
// column.
func (c Column) checkDataSize(span columnSpan) error {
	size := span.end - span.begin
	if len(c.Data) == size {
		return nil
	}
	if c.Ragged() {
		return fmt.Errorf("batch: column %v has %d bytes of Data, but %d items require %d bytes; "+
			"check the column's Type, Shape and Offsets", c.Field, len(c.Data), span.itemCount, size)
	}
	return fmt.Errorf("batch: column %v has %d bytes of Data, but %d rows require %d bytes; "+
		"check the column's Type and Shape", c.Field, len(c.Data), c.Rows, size)
}

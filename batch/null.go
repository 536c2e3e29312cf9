package batch

import "slices"

// Null describes the nulls in one row of a column. The column's data has a fill value or zero in their place.
type Null struct {
	// Row is set if the row as a whole was null.
	Row bool
	// Values is set if only some values were null: items of a list, or columns of a matrix. It
	// has one element per value of the stored row, before truncation or padding.
	Values []bool
}

// Any reports whether the row or one of its values was null.
func (n Null) Any() bool { return n.Row || slices.Contains(n.Values, true) }

// Null returns the nulls in one row of a column, as recorded in [Batch.Nulls]. It panics if
// there is no such column.
func (b *Batch) Null(column string, row int) Null {
	b.Layout.columnIndex(column) // panics if the column does not exist
	rows := b.Nulls[column]
	if rows == nil {
		return Null{}
	}
	return rows[row]
}

// SetNull records which values are null in one row of a column.
func (b *Batch) SetNull(column string, row int, null Null) {
	if !null.Any() && b.Nulls[column] == nil {
		return
	}
	if b.Nulls == nil {
		b.Nulls = map[string][]Null{}
	}
	if b.Nulls[column] == nil {
		b.Nulls[column] = make([]Null, len(b.Samples))
	}
	b.Nulls[column][row] = null
}

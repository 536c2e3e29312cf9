package view

import "github.com/shardfeed/shardfeed/batch"

// listColumn wraps a batch column for fast access to its rows. It treats each row as a list of items, and a scalar as a
// list of one item. For example, a row of shape [3, 2] has 3 items of 2 numbers each.
type listColumn struct {
	batch.Column
	itemBytes   int // the size of one item in bytes
	itemsPerRow int // not used if the column is ragged
}

func newListColumn(c batch.Column) listColumn {
	if len(c.Shape) == 0 {
		return listColumn{Column: c, itemBytes: c.Type.Size(), itemsPerRow: 1}
	}
	return listColumn{Column: c, itemBytes: c.Item().RowBytes(), itemsPerRow: c.Shape[0]}
}

// row returns the raw bytes of row k and the number of list items they contain.
func (c *listColumn) row(k int) (data []byte, items int) {
	first, end := k*c.itemsPerRow, (k+1)*c.itemsPerRow
	if c.Offsets != nil { // the column is ragged
		first, end = int(c.Offsets[k]), int(c.Offsets[k+1])
	}
	return c.Data[first*c.itemBytes : end*c.itemBytes], end - first
}

// fillWith fills dst with copies of value, doubling the filled prefix in each iteration.
func fillWith(dst, value []byte) {
	for filled := copy(dst, value); filled < len(dst); filled *= 2 {
		copy(dst[filled:], dst[:filled])
	}
}

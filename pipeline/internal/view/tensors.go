package view

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
)

// This file reconciles fixed-size lists with tensors. When rows are read individually (Options.Whole), the same
// fixed-shape column is a list in Parquet, but a tensor in shards. If sources of both kinds are combined, the
// lists are converted to tensors.

// isTensor reports whether a column contains numeric arrays of a fixed shape.
func isTensor(c shards.Column) bool { return c.Kind == "number" && len(c.Shape) > 0 && !c.Ragged() }

// reconcileTensor compares column c of table t with r.Columns[commonIndex], the same column in the earlier tables. If
// one side is a tensor and the other has fixed-size lists of the same shape and type, it returns the tensor column.
func (r *Reader) reconcileTensor(t *table, c shards.Column, commonIndex int) (_ shards.Column, ok bool) {
	if !r.whole {
		return c, false
	}
	if isTensor(c) {
		for _, earlier := range r.tables[:t.number] {
			if !earlier.hasFixedLists(c.Field) {
				return c, false
			}
		}
		return c, true
	}
	earlierColumn := r.Columns[commonIndex]
	return earlierColumn, isTensor(earlierColumn) && t.hasFixedLists(earlierColumn.Field)
}

// hasFixedLists reports whether the table's column of that name contains fixed-size lists with the shape and
// type of field. It finds out by reopening the column without Options.Whole.
func (t *table) hasFixedLists(field batch.Field) bool {
	// With Options.Whole, lists have the generic kind "value".
	if i := columnIndex(t.Columns(), field.Name); i < 0 || t.Columns()[i].Kind != "value" {
		return false
	}
	flat, err := t.openLists(field.Name)
	if err != nil {
		return false
	}
	defer flat.Close()
	return len(flat.Columns()) == 1 && isTensor(flat.Columns()[0]) && flat.Columns()[0].Equal(field)
}

// retypeFixedLists converts lists to tensors if r.Columns[commonIndex] is a tensor. byTable contains the data that g
// has read for that column, and is updated in place.
func (r *Reader) retypeFixedLists(g *gather, commonIndex int, byTable []cells) {
	common := r.Columns[commonIndex]
	if !r.whole || !isTensor(common) {
		return
	}
	for i, t := range r.tables {
		rowCount := len(g.rows[i])
		if rowCount == 0 || t.mappedColumn(commonIndex).Kind != "value" {
			continue // the table has no rows in this batch, or already has tensors
		}
		tensors := make([][]byte, rowCount)
		for row := range tensors {
			list, _ := byTable[i].row(row)
			tensors[row] = listToTensor(list)
		}
		byTable[i] = cellsOf(batch.Ragged(common.Name, tensors))
	}
}

// listToTensor re-encodes a list as a tensor. A list that contains nulls is returned unchanged.
func listToTensor(list []byte) []byte {
	array, err := value.Array(list)
	if err != nil {
		return list
	}
	var tensor value.Buffer
	tensor.Row(array, "number", 0, nil)
	return tensor
}

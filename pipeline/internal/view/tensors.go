package view

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
)

// This file reconciles fixed-size lists with tensors. When rows are read individually (Options.Whole), the same
// fixed-shape column is a list in Parquet, but a tensor in shards. If sources of both kinds are combined, the
// lists are converted to tensors.

// isTensor reports whether a column contains numeric arrays of a fixed shape.
func isTensor(c shards.Column) bool { return c.Kind == "number" && len(c.Shape) > 0 && !c.Ragged() }

// adoptTensor reconciles column c of table t with r.Columns[at], the same column in the earlier tables. If one
// side is a tensor and the other has fixed-size lists of the same shape and type, it returns the tensor column.
func (r *Reader) adoptTensor(t *table, c shards.Column, at int) (_ shards.Column, ok bool) {
	var tensor shards.Column
	var listTables []*table // the tables on the other side, which must all have matching lists
	switch {
	case !r.whole:
		return c, false
	case isTensor(c):
		tensor, listTables = c, r.tables[:t.number]
	case isTensor(r.Columns[at]):
		tensor, listTables = r.Columns[at], []*table{t}
	default:
		return c, false
	}
	mismatches := func(other *table) bool { return !other.hasFixedLists(tensor.Field) }
	return tensor, !slices.ContainsFunc(listTables, mismatches)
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

// retypeFixedLists converts lists to tensors if r.Columns[i] is a tensor. from contains that column's data for
// each table. Rows that contain nulls are left unchanged.
func (r *Reader) retypeFixedLists(g *gather, i int, from []cells) {
	if !r.whole || !isTensor(r.Columns[i]) {
		return
	}
	for _, t := range r.tables {
		if len(g.rows[t.number]) == 0 || t.offeredColumns()[t.columns[i]].Kind != "value" {
			continue // the table has no rows in this batch, or already has tensors
		}
		rows := make([][]byte, len(g.rows[t.number]))
		for k := range rows {
			rows[k], _ = from[t.number].row(k)
			// Decode the list as an array, and encode it again as a tensor.
			if array, err := value.Array(rows[k]); err == nil {
				var tensor value.Buffer
				tensor.Row(array, "number", 0, nil)
				rows[k] = tensor
			}
		}
		from[t.number] = cellsOf(batch.Ragged(r.Columns[i].Name, rows))
	}
}

package view

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
)

// Under Options.Whole, a fixed-size list of Parquet is a list, while shards have a tensor. Batches
// have the same column for both. If sources have one each, all their rows get tensors.

func isTensor(c shards.Column) bool { return c.Kind == "number" && len(c.Shape) > 0 && !c.Ragged() }

// adoptTensor returns the tensor among column c of table t and column at of the tables before it,
// if the other has fixed-size lists of its shape and type.
func (r *Reader) adoptTensor(t *table, c shards.Column, at int) (_ shards.Column, ok bool) {
	tensor, lists := r.Columns[at], []*table{t}
	if isTensor(c) {
		tensor, lists = c, r.tables[:t.number]
	}
	differs := func(t *table) bool { return !t.hasFixedLists(tensor.Field) }
	return tensor, r.whole && isTensor(tensor) && !slices.ContainsFunc(lists, differs)
}

// hasFixedLists reports whether a column of whole values is this field in batches.
func (t *table) hasFixedLists(field batch.Field) bool {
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

// retypeFixedLists replaces the lists in column i of the tables by tensors, if the Reader has those.
// A row with nulls stays as it is.
func (r *Reader) retypeFixedLists(g *gather, i int, from []cells) {
	if !r.whole || !isTensor(r.Columns[i]) {
		return
	}
	for _, t := range r.tables {
		if len(g.rows[t.number]) == 0 || t.offered()[t.columns[i]].Kind != "value" {
			continue
		}
		rows := make([][]byte, len(g.rows[t.number]))
		for k := range rows {
			rows[k], _ = from[t.number].row(k)
			if array, err := value.Array(rows[k]); err == nil {
				var tensor value.Buffer
				tensor.Row(array, "number", 0, nil)
				rows[k] = tensor
			}
		}
		from[t.number] = cellsOf(batch.Ragged(r.Columns[i].Name, rows))
	}
}

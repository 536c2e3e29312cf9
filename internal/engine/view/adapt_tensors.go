package view

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file reconciles fixed-size lists with tensors. It applies only with Options.Whole (schema.encodesValues), which
// stores each cell as an encoded value with its own type. The same fixed-shape column is then encoded as lists (of the
// kind "value") if it comes from Parquet, but as tensors (of the kind "number") if it comes from shardfeed's own
// shards. If such sources are combined, the lists are converted to tensors.

// isTensor reports whether a column contains numeric arrays of a fixed shape.
func isTensor(c storage.Column) bool { return c.Kind == "number" && len(c.Shape) > 0 && !c.Ragged() }

// reconcileTensor resolves a type conflict between column c of t and the output column s.Columns[outputIndex]. If one
// holds tensors and the other holds fixed-size lists of the same shape and type, it returns the tensor column and true.
func (s *schema) reconcileTensor(t *sourceTable, c storage.Column, outputIndex int) (_ storage.Column, ok bool) {
	if !s.encodesValues {
		return c, false
	}
	if isTensor(c) { // all earlier tables must have matching lists
		for _, earlier := range s.tables[:t.index] {
			if !earlier.hasFixedLists(c.Field) {
				return c, false
			}
		}
		return c, true
	}
	// Otherwise the earlier tables must have the tensors, and t the matching lists.
	earlierColumn := s.Columns[outputIndex]
	return earlierColumn, isTensor(earlierColumn) && t.hasFixedLists(earlierColumn.Field)
}

// hasFixedLists reports whether the table has a column of fixed-size lists with the name, shape and type of field.
func (t *sourceTable) hasFixedLists(field batch.Field) bool {
	i := columnIndex(t.Columns(), field.Name)
	mayHaveLists := i >= 0 && t.Columns()[i].Kind == "value"
	if !mayHaveLists {
		return false
	}
	// The kind "value" hides the shape and type. Reopen just this column without Options.Whole, which shows
	// fixed-size lists as a tensor.
	reopened, err := t.openLists(field.Name)
	if err != nil {
		return false // the column cannot be read as lists
	}
	defer reopened.Close()
	columns := reopened.Columns()
	return len(columns) == 1 && isTensor(columns[0]) && columns[0].Equal(field)
}

// castListsToTensors converts fixed-size lists to tensors if output column outputIndex has a tensor type. byTable holds
// the column as g read it from each table, and is updated in place.
func (r *Reader) castListsToTensors(g *rowGatherer, outputIndex int, byTable []listColumn) {
	common := r.Columns[outputIndex]
	if !r.encodesValues || !isTensor(common) {
		return
	}
	for i, t := range r.tables {
		rowCount := len(g.rows[i])
		if rowCount == 0 || t.mappedColumn(outputIndex).Kind != "value" {
			continue // the table has no rows in this batch, or already has tensors
		}
		tensors := make([][]byte, rowCount)
		for row := range tensors {
			list, _ := byTable[i].row(row)
			tensors[row] = listToTensor(list)
		}
		byTable[i] = newListColumn(batch.Ragged(common.Name, tensors))
	}
}

// listToTensor converts a serialized list to a serialized tensor. A list that contains nulls is returned unchanged.
func listToTensor(list []byte) []byte {
	array, err := value.Array(list)
	if err != nil {
		return list // the list contains nulls, which a tensor cannot hold
	}
	var tensor value.Buffer
	tensor.Row(array, "number", 0, nil)
	return tensor
}

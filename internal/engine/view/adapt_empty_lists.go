package view

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file handles a list column that is empty in every row of one source. Its element type cannot be inferred,
// so that source reports a placeholder type (int64 or JSON). When sources are combined, the column takes the
// type that it has in the other sources. This applies only to rows that are not packed.

const emptyJSON = "[]"

// reconcileEmptyLists resolves a type conflict caused by a column that contains only empty lists, whose element type
// cannot be inferred. It compares column c of t with s.Columns[outputIndex]. If either is such a column, it returns the
// type of the other and true.
func (s *schema) reconcileEmptyLists(t *sourceTable, c storage.Column, outputIndex int) (common storage.Column, ok bool) {
	if s.set.packing != nil {
		return c, false
	}
	earlierTables, earlierColumn := s.tables[:t.index], s.Columns[outputIndex]
	var emptyTables []*sourceTable
	switch {
	case canHoldLists(earlierColumn) && t.startsWithEmptyLists(c.Name):
		common, emptyTables = earlierColumn, []*sourceTable{t}
	case canHoldLists(c) && allStartWithEmptyLists(earlierTables, c.Name):
		common, emptyTables = c, earlierTables
	default:
		return c, false
	}
	for _, empty := range emptyTables { // tell castEmptyLists to convert their rows
		empty.emptyColumns = append(empty.emptyColumns, outputIndex)
	}
	common.Shape = withLength(common.Shape, -1) // the lists now vary in length, since some are empty
	return common, true
}

// canHoldLists reports whether a column's type can represent lists.
func canHoldLists(c storage.Column) bool { return isList(c) || isNested(c) }

// allStartWithEmptyLists reports whether the named column contains only empty lists in the first rows of every table.
func allStartWithEmptyLists(tables []*sourceTable, column string) bool {
	for _, t := range tables {
		if !t.startsWithEmptyLists(column) {
			return false
		}
	}
	return true
}

// startsWithEmptyLists reports whether the first 1024 rows of the named column are all empty lists. Checking every row
// would download the whole table, so castEmptyLists checks the rest as they are read.
//
// It returns false if the rows cannot be read, in which case the column's types are treated as incompatible.
func (t *sourceTable) startsWithEmptyLists(column string) bool {
	subject := fmt.Sprintf("whether column %q of %s contains only empty lists", column, t.name)
	reopened, err := t.openLists(column) // has only this column
	if err != nil {
		fault.WarnIfUnchecked(t.opts.Warn, subject, err)
		return false
	}
	defer reopened.Close()
	isListColumn := columnIndex(reopened.Columns(), column) == 0 && canHoldLists(reopened.Columns()[0])
	if !isListColumn {
		return false
	}
	inspected := tableToInspect(reopened) // for a user's pipeline.Data, this has only selected rows
	rows := rowRange(0, min(inspected.Len(), 1024))
	b, err := inspected.Read(t.opts.Context, batch.Step{Samples: rows})
	if err != nil {
		fault.WarnIfUnchecked(t.opts.Warn, subject, err)
		return false
	}
	defer b.Release()
	lists := newListColumn(b.Column(column))
	for _, row := range rows {
		if !isEmptyList(&lists, reopened.Columns()[0], row) {
			return false
		}
	}
	return true
}

// isEmptyList reports whether the given row of lists is empty. If schema describes a JSON column, the text "[]" also
// counts as empty.
func isEmptyList(lists *listColumn, schema storage.Column, row int) bool {
	values, items := lists.row(row)
	isEmptyJSON := schema.Kind == "json" && string(values) == emptyJSON
	return items == 0 || isEmptyJSON
}

// castEmptyLists fixes the type of output column outputIndex for tables whose first rows held only empty lists, where
// no element type could be inferred. byTable holds the column as g read it from each table, and is updated in place. It
// returns an error if such a table turns out to contain a non-empty list.
func (r *Reader) castEmptyLists(g *rowGatherer, outputIndex int, byTable []listColumn) error {
	if r.encodesValues { // with Options.Whole, each value carries its own type, so the types need not agree
		return nil
	}
	common := r.Columns[outputIndex]
	for _, t := range r.tables {
		if !slices.Contains(t.emptyColumns, outputIndex) {
			continue
		}
		for _, ref := range g.refs {
			if ref.table == t.index && !isEmptyList(&byTable[t.index], t.mappedColumn(outputIndex), ref.row) {
				return g.errorAt(&ref, "the list type of column %q differs between sources; "+
					"convert one of the sources, or exclude the column with the Options.Columns option", common.Name)
			}
		}
		byTable[t.index] = emptyLists(common, len(g.rows[t.index]))
	}
	return nil
}

// emptyLists returns a column of numRows empty lists with the name and type of c.
func emptyLists(c storage.Column, numRows int) listColumn {
	if c.Kind == "json" {
		return newListColumn(batch.Ragged(c.Name, slices.Repeat([][]byte{[]byte(emptyJSON)}, numRows)))
	}
	return newListColumn(batch.Column{Field: c.Field, Offsets: make([]int32, numRows+1)})
}

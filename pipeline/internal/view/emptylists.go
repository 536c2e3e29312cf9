package view

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// This file handles a list column that is empty in every row of one source. Its element type cannot be inferred,
// so that source reports a placeholder type (int64 or JSON). When sources are combined, the column takes the
// type that it has in the other sources.

const emptyJSON = "[]"

// adoptType reconciles column c of table t with r.Columns[at], the same column in the earlier tables. If one
// side contains only empty lists, it returns the type of the other side. It then adds the column to table.empty in
// the tables with the empty lists, so that retypeEmpty converts them.
func (r *Reader) adoptType(t *table, c shards.Column, at int) (_ shards.Column, ok bool) {
	earlierTables := r.tables[:t.number]
	hasValues := func(t *table) bool { return !t.startsEmpty(c.Name) }
	switch {
	case r.set.packing != nil:
		return c, false
	case holdsLists(r.Columns[at]) && t.startsEmpty(c.Name):
		// Only empty lists in t: use the type of the earlier tables.
		t.empty = append(t.empty, at)
		c = r.Columns[at]
	case holdsLists(c) && !slices.ContainsFunc(earlierTables, hasValues):
		// Only empty lists in the earlier tables: use the type of t.
		for _, earlier := range earlierTables {
			earlier.empty = append(earlier.empty, at)
		}
	default:
		return c, false
	}
	c.Shape = append([]int{-1}, c.Shape[1:]...)
	return c, true
}

// holdsLists reports whether a column's type can represent lists.
func holdsLists(c shards.Column) bool { return isList(c) || c.Kind == "json" || c.Kind == "value" }

// startsEmpty reports whether the first rows of a column are all empty lists. Checking every row would download
// the whole table, so retypeEmpty checks the remaining rows as they are read.
func (t *table) startsEmpty(column string) bool {
	reopened, err := t.openLists(column)
	if err != nil {
		return false
	}
	defer reopened.Close()
	if columnIndex(reopened.Columns(), column) != 0 || !holdsLists(reopened.Columns()[0]) {
		return false
	}
	head := tableToInspect(reopened)
	rows := rowRange(0, min(head.Len(), 1024))
	b, err := head.Read(t.opts.Context, batch.Step{Samples: rows})
	if err != nil {
		return false
	}
	defer b.Release()
	lists := cellsOf(b.Column(column))
	for _, row := range rows {
		if !isEmptyList(&lists, reopened.Columns()[0], row) {
			return false
		}
	}
	return true
}

// isEmptyList reports whether row k of lists, the data of column c, is an empty list.
func isEmptyList(lists *cells, c shards.Column, k int) bool {
	values, n := lists.row(k)
	return n == 0 || c.Kind == "json" && string(values) == emptyJSON
}

// retypeEmpty converts placeholder empty lists to the type of r.Columns[i]. from contains that column's data for
// each table. It fails if a list turns out not to be empty.
func (r *Reader) retypeEmpty(g *gather, i int, from []cells) error {
	for _, t := range r.tables {
		if r.whole || !slices.Contains(t.empty, i) { // with Options.Whole, each value carries its own type
			continue
		}
		for _, ref := range g.refs {
			if ref.table == t.number && !isEmptyList(&from[ref.table], t.offeredColumns()[t.columns[i]], ref.row) {
				return g.errorAt(&ref, "the list type of column %q differs between sources; "+
					"convert one of the sources, or exclude the column with the Options.Columns option", r.Columns[i].Name)
			}
		}
		from[t.number] = emptyLists(r.Columns[i], len(g.rows[t.number]))
	}
	return nil
}

// emptyLists returns data for column c in which every row is an empty list.
func emptyLists(c shards.Column, rows int) cells {
	if c.Kind == "json" {
		return cellsOf(batch.Ragged(c.Name, slices.Repeat([][]byte{[]byte(emptyJSON)}, rows)))
	}
	return cellsOf(batch.Column{Field: c.Field, Offsets: make([]int32, rows+1)})
}

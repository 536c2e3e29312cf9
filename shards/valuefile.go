package shards

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/cache"
)

// ValueFile returns the name of the file that is the value of a column in a row, for errors. Only a
// media folder that is read in place knows it. Otherwise the result is "": see [Table.File].
func (t *Table) ValueFile(column string, row int) string {
	i := slices.IndexFunc(t.columns, func(c Column) bool { return c.Name == column })
	if i < 0 || row < 0 || row >= t.Len() {
		return ""
	}
	return cache.ValueFile(t.rows, i, row)
}

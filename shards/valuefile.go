package shards

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/cache"
)

// ValueFile returns the name of the media file that a column contains in the given row, for error messages.
// It returns "" unless the table is a media directory that is read in place. See also [Table.File].
func (t *Table) ValueFile(column string, row int) string {
	i := slices.IndexFunc(t.columns, func(c Column) bool { return c.Name == column })
	if i < 0 || row < 0 || row >= t.Len() {
		return ""
	}
	return cache.ValueFile(t.rows, i, row)
}

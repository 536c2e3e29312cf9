// Package schema describes the columns of a table, and the user's selection of them.
// It reads no files.
package schema

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// Column describes a column of a table: see shards.Column.
type Column struct {
	batch.Field
	Kind          string
	Classes       []string
	Members       []string // the columns of the files, if it is a matrix
	HasBoolMember bool     // one of Members contains booleans
}

// isList reports whether the rows are lists of different lengths, and not text or bytes.
func (c Column) isList() bool { return c.Ragged() && (c.Kind == "number" || c.Kind == "bool") }

// Sizes returns the size of a row of each column in bytes, or of an item if the
// column is ragged, and reports whether any column is ragged.
func Sizes(fields []batch.Field) (sizes []int, ragged bool) {
	for _, f := range fields {
		if f.Ragged() {
			ragged, f = true, f.Item()
		}
		sizes = append(sizes, f.RowBytes())
	}
	return sizes, ragged
}

// SameFields returns an error that shows the first difference between the columns
// of two files.
func SameFields(first string, want []batch.Field, name string, got []batch.Field) error {
	if slices.EqualFunc(want, got, batch.Field.Equal) {
		return nil
	}
	for i := range max(len(want), len(got)) {
		a, b := "missing", "missing"
		if i < len(want) {
			a = want[i].String()
		}
		if i < len(got) {
			b = got[i].String()
		}
		if a != b {
			return fmt.Errorf("shards: schema mismatch: column %d is %s in file %s, but %s in file %s", i, a, first, b, name)
		}
	}
	return nil
}

// Ragged returns the index of a variable-length column.
func Ragged(fields []batch.Field, column string) (int, error) {
	i := slices.IndexFunc(fields, func(f batch.Field) bool { return f.Name == column && f.Ragged() })
	if i < 0 {
		return 0, fmt.Errorf("shards: variable-length column %q not found; available columns: %v", column, fields)
	}
	return i, nil
}

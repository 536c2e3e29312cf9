// Package schema describes the columns of a table, and the options that select, fill, pad and truncate them. It does
// not read files.
//
// A column is "ragged" if its rows vary in length. A "matrix" is a batch column that concatenates several stored
// columns, called its members. A "fill value" replaces nulls.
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
	Members       []string // for a matrix, the names of the stored columns that it combines
	HasBoolMember bool     // whether any column in Members is boolean
}

// IsList reports whether c contains variable-length lists of numbers or booleans, as opposed to text or binary data.
func (c Column) IsList() bool { return c.Ragged() && (c.Kind == "number" || c.Kind == "bool") }

// Sizes returns each field's size in bytes per row, or per list item if the field is ragged. It also reports whether
// any field is ragged.
func Sizes(fields []batch.Field) (sizes []int, ragged bool) {
	for _, f := range fields {
		if f.Ragged() {
			ragged, f = true, f.Item()
		}
		sizes = append(sizes, f.RowBytes())
	}
	return sizes, ragged
}

// CheckSameFields compares the fields of two files, and returns an error that describes the first difference, if any.
func CheckSameFields(wantFile string, want []batch.Field, gotFile string, got []batch.Field) error {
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
			return fmt.Errorf("shards: schema mismatch: column %d is %s in file %s, but %s in file %s", i, a, wantFile, b, gotFile)
		}
	}
	return nil
}

// FindRagged returns the index of the named variable-length column in fields, or an error if there is none.
func FindRagged(fields []batch.Field, column string) (int, error) {
	i := slices.IndexFunc(fields, func(f batch.Field) bool { return f.Name == column && f.Ragged() })
	if i < 0 {
		return 0, fmt.Errorf("shards: variable-length column %q not found; available columns: %v", column, fields)
	}
	return i, nil
}

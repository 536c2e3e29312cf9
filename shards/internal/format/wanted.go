package format

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
)

// Wanted has the sorted names of the columns that are read, or is nil for all. The name of a struct
// stands for its fields.
//
// Parts have the same rows, columns and size for any Wanted. Those that know their rows and
// columns may skip the other columns, whose values are then null.
type Wanted []string

// Has reports whether a column is wanted.
func (w Wanted) Has(column string) bool {
	for w != nil {
		if _, ok := slices.BinarySearch(w, column); ok {
			break
		}
		dot := strings.LastIndexByte(column, '.')
		if dot < 0 {
			return false
		}
		column = column[:dot]
	}
	return true
}

// String quotes the names, which are a part of the cache's key.
func (w Wanted) String() string { return fmt.Sprintf("%q", []string(w)) }

// Of returns the wanted columns. If there are none, it returns the first, which counts the rows.
func (w Wanted) Of(columns []Column) []Column {
	if w == nil {
		return columns
	}
	var some []Column
	for i := range columns {
		if w.Has(columns[i].Name) {
			some = append(some, columns[i])
		}
	}
	if some == nil {
		return columns[:min(1, len(columns))]
	}
	return some
}

// Skipped returns a function that returns n rows of a column that isn't read. They share their memory.
func Skipped(n int) func(name string) Column {
	var null []bool
	return func(name string) Column {
		if null == nil {
			null = Nulls(name, n).Null
		}
		return Column{Column: batch.Column{Field: batch.Field{Name: name}, Rows: n}, Null: null}
	}
}

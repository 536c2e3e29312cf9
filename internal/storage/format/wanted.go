package format

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
)

// Wanted is a sorted list of the names of the columns to read, or nil for all columns. The name of a struct selects
// all of its fields.
//
// Wanted does not affect a part's row count, schema or size. A part that knows its row count and schema in advance
// may skip the unwanted columns, and return nulls for them.
type Wanted []string

// Has reports whether w selects column, either directly or through an enclosing struct.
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

// String returns the quoted names. The result is part of the cache key.
func (w Wanted) String() string { return stabletext.Sprintf("%q", []string(w)) }

// Filter returns the columns that w selects. If there are none, it returns the first column, to preserve the row
// count.
func (w Wanted) Filter(columns []Column) []Column {
	if w == nil {
		return columns
	}
	var selected []Column
	for i := range columns {
		if w.Has(columns[i].Name) {
			selected = append(selected, columns[i])
		}
	}
	if selected == nil {
		return columns[:min(1, len(columns))]
	}
	return selected
}

// NullColumnFactory returns a function that creates placeholders for skipped columns. Each placeholder has n null
// rows, and all of them share one Null slice.
func NullColumnFactory(n int) func(name string) Column {
	var null []bool
	return func(name string) Column {
		if null == nil {
			null = Nulls(name, n).Null
		}
		return Column{Column: batch.Column{Field: batch.Field{Name: name}, Rows: n}, Null: null}
	}
}

package view

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/printable"
)

// compareMatrices warns if sources build the same matrix (see Options.Matrices) from different columns, or from
// the same columns in a different order. Different columns are accepted if the user listed them explicitly for
// both sources.
func (r *Reader) compareMatrices() {
	first := map[string]*table{} // the first table that has each matrix
	for _, t := range r.tables {
		for name, members := range t.fileTraits().Members {
			if first[name] == nil {
				first[name] = t
			}
			other := first[name]
			wanted := other.fileTraits().Members[name]
			areNamed := len(t.opts.Matrices[name]) > 0 && len(other.opts.Matrices[name]) > 0
			isIntended := areNamed && !sameNames(members, wanted)
			if !slices.Equal(members, wanted) && !isIntended {
				const text = "matrix %q has columns %s in source %d (%s), but %s in source %d (%s), " +
					"so the features do not line up; list the columns in the same order in Options.Matrices"
				r.set.warn(fmt.Sprintf(text, name, printable.List(wanted), other.number, other.name, printable.List(members), t.number, t.name))
			}
		}
	}
}

func sameNames(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

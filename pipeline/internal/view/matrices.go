package view

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/printable"
)

// compareMatrices warns if sources fill a matrix with other columns, or in another order. If the user has given
// other names for each source, that is intended.
func (r *Reader) compareMatrices() {
	first := map[string]*table{} // by matrix
	for _, t := range r.tables {
		for name, members := range t.fileTraits().Members {
			if first[name] == nil {
				first[name] = t
			}
			other := first[name]
			wanted := other.fileTraits().Members[name]
			areNamed := len(t.opts.Matrices[name]) > 0 && len(other.opts.Matrices[name]) > 0
			if !slices.Equal(members, wanted) && (!areNamed || sameNames(members, wanted)) {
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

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
	firstTableWith := map[string]*table{} // the first table that has each matrix
	for _, t := range r.tables {
		// A matrix stacks several stored columns, its members, into one column of the batches.
		for name, members := range t.fileTraits().Members {
			if firstTableWith[name] == nil {
				firstTableWith[name] = t
			}
			reference := firstTableWith[name]
			referenceMembers := reference.fileTraits().Members[name]
			bothExplicit := len(t.opts.Matrices[name]) > 0 && len(reference.opts.Matrices[name]) > 0
			isIntended := bothExplicit && !sameNames(members, referenceMembers)
			if !slices.Equal(members, referenceMembers) && !isIntended {
				const text = "matrix %q has columns %s in source %d (%s), but %s in source %d (%s), " +
					"so the features do not line up; list the columns in the same order in Options.Matrices"
				r.set.warn(fmt.Sprintf(text, name, printable.List(referenceMembers), reference.number, reference.name, printable.List(members), t.number, t.name))
			}
		}
	}
}

// sameNames reports whether a and b are equal apart from their order.
func sameNames(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

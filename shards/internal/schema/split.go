package schema

import (
	"maps"
	"slices"
	"strings"
)

// Split divides the selection between two tables that have the same rows. One provides the batch columns listed in
// mapped, and the other those in decoded. matrices lists the members of each matrix. Options for unknown columns go
// to the first result only, so that each error is reported once.
func (o Selection) Split(own, rest []string, matrices map[string][]string) (ofOwn, ofRest Selection) {
	uses := func(names []string, column string) bool {
		return slices.ContainsFunc(names, func(name string) bool {
			return name == column || strings.HasPrefix(column, name+".") || slices.Contains(matrices[name], column)
		})
	}
	o.partial = true
	ofOwn = o.only(func(column string) bool { return uses(own, column) || !uses(rest, column) })
	ofRest = o.only(func(column string) bool { return uses(rest, column) })
	ofRest.Columns = rest
	ofRest.Matrices = entries(matrices, func(name string) bool { return slices.Contains(rest, name) })
	return ofOwn, ofRest
}

// filterOptions returns a copy of o that retains fill and padding values only for the columns accepted by keep.
// Wildcard fill values are always retained.
func (o Selection) only(keep func(column string) bool) Selection {
	keepFill := func(column string) bool { return column == Others || keep(column) }
	o.Fill = entries(o.Fill, keepFill)
	o.FillText = entries(o.FillText, keepFill)
	o.Pad = entries(o.Pad, keep)
	return o
}

// filterKeys returns a copy of m that contains only the keys for which keep returns true.
func entries[V any](all map[string]V, keep func(key string) bool) map[string]V {
	some := maps.Clone(all)
	maps.DeleteFunc(some, func(key string, _ V) bool { return !keep(key) })
	return some
}

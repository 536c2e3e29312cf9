package schema

import (
	"maps"
	"slices"
	"strings"
)

// Split divides a selection between two tables with the same rows, which give the columns own and rest of
// its batches. matrices has the columns of each matrix. Options for unknown columns stay in the first
// result, so that they are errors once.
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

// only returns the selection with the fill and pad values of some columns.
func (o Selection) only(keep func(column string) bool) Selection {
	keepFill := func(column string) bool { return column == Others || keep(column) }
	o.Fill = entries(o.Fill, keepFill)
	o.FillText = entries(o.FillText, keepFill)
	o.Pad = entries(o.Pad, keep)
	return o
}

// entries returns a copy of a map with some of its keys.
func entries[V any](all map[string]V, keep func(key string) bool) map[string]V {
	some := maps.Clone(all)
	maps.DeleteFunc(some, func(key string, _ V) bool { return !keep(key) })
	return some
}

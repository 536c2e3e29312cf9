package schema

import (
	"maps"
	"slices"
	"strings"
)

// Split divides the selection between two tables that have the same rows. One provides the batch columns listed in
// mapped, and the other those in decoded. matrices lists the members of each matrix. Options for unknown columns go
// to the first result only, so that each error is reported once.
func (o Selection) Split(mapped, decoded []string, matrices map[string][]string) (forMapped, forDecoded Selection) {
	uses := func(names []string, column string) bool {
		return slices.ContainsFunc(names, func(name string) bool {
			return name == column || strings.HasPrefix(column, name+".") || slices.Contains(matrices[name], column)
		})
	}
	o.isPartial = true
	forMapped = o.filterOptions(func(column string) bool { return uses(mapped, column) || !uses(decoded, column) })
	forDecoded = o.filterOptions(func(column string) bool { return uses(decoded, column) })
	forDecoded.Columns = decoded
	forDecoded.Matrices = filterKeys(matrices, func(name string) bool { return slices.Contains(decoded, name) })
	return forMapped, forDecoded
}

// filterOptions returns a copy of o that retains fill and padding values only for the columns accepted by keep.
// Wildcard fill values are always retained.
func (o Selection) filterOptions(keep func(column string) bool) Selection {
	keepFill := func(column string) bool { return column == Wildcard || keep(column) }
	o.Fill = filterKeys(o.Fill, keepFill)
	o.FillText = filterKeys(o.FillText, keepFill)
	o.Pad = filterKeys(o.Pad, keep)
	return o
}

// filterKeys returns a copy of m that contains only the keys for which keep returns true.
func filterKeys[V any](m map[string]V, keep func(key string) bool) map[string]V {
	filtered := maps.Clone(m)
	maps.DeleteFunc(filtered, func(key string, _ V) bool { return !keep(key) })
	return filtered
}

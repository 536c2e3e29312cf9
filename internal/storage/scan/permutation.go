package scan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// ColumnPermutation returns the mapping from the batch column order, given by columns, back to the hash
// order, given by types. It returns nil if the two orders are the same.
func ColumnPermutation(columns []schema.Column, types []format.Column, opts schema.Selection) *traits.Moves {
	stored := map[string]int{}
	for i, c := range types {
		stored[c.Name] = i
	}
	moves := &traits.Moves{Places: map[string]int{}}
	var places []int
	// Columns are reordered only within a group. A group consists of the columns selected by one name in
	// Options.Columns or, without that option, of all columns except matrices.
	group, object := 0, ""
	for _, c := range columns {
		isMatrix := c.Members != nil
		startsSelection := len(opts.Columns) > 0 && (!strings.HasPrefix(c.Name, object+".") || slices.Contains(opts.Columns, c.Name))
		if isMatrix || startsSelection {
			group++
			for object = c.Name; object != "" && !slices.Contains(opts.Columns, object); {
				object = object[:max(0, strings.LastIndexByte(object, '.'))]
			}
		}
		moves.Places[c.Name] = group*len(types) + stored[c.Name]
		places = append(places, moves.Places[c.Name])
		if c.Members == nil || len(opts.Matrices[c.Name]) > 0 {
			continue
		}
		var owners []int // for each byte of a matrix row, the index of the stored column that it comes from
		for _, member := range c.Members {
			for range types[stored[member]].Values() * c.Type.Size() {
				moves.Bytes = append(moves.Bytes, len(owners))
				owners = append(owners, stored[member])
			}
		}
		if !slices.IsSorted(owners) {
			moves.Matrix = c.Name
			slices.SortStableFunc(moves.Bytes, func(a, b int) int { return cmp.Compare(owners[a], owners[b]) })
		}
	}
	if moves.Matrix == "" && slices.IsSorted(places) {
		return nil
	}
	return moves
}

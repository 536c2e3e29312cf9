package cache

import (
	"context"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// checkCategoryUnits returns an error if a categorical column has times in different units. The name of such a category
// is a count of the file's unit, so one instant would get several codes.
func (s *scan) checkCategoryUnits(ctx context.Context) error {
	for _, name := range slices.Sorted(maps.Keys(s.opts.Retype.Categories)) {
		groups := slices.DeleteFunc(s.groupByType(name), func(g typeGroup) bool { return g.column.Unit == 0 })
		if len(groups) < 2 {
			continue
		}
		var first *typeGroup
		for i, g := range groups {
			isEmpty, err := hasOnlyNulls(ctx, g.parts, name)
			switch {
			case err != nil:
				return err
			case isEmpty:
			case first == nil:
				first = &groups[i]
			case first.column.Unit != g.column.Unit:
				return fault.Optionf("column %q has the type %v in %s, but %v in %s, so one time would get two categories; "+
					"write all files with the same time unit", name, first.column, first.parts[0].Name, g.column, g.parts[0].Name)
			}
		}
	}
	return nil
}

package schema

import (
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// CheckHashedColumns returns an error if a hashed column is not among names, because the column that was meant would then
// keep its raw values. If names lists only the selected columns, only a name in another case is an error.
func (o Selection) CheckHashedColumns(names []string, areAllColumns bool) error {
	for _, hashed := range slices.Sorted(maps.Keys(o.Hashes)) {
		if slices.Contains(names, hashed) {
			continue
		}
		if i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, hashed) }); i >= 0 {
			return fault.Optionf("shards: Options.Types hashes column %q, but the data calls it %q; use that name", hashed, names[i])
		}
		if areAllColumns {
			return fault.Optionf("shards: Options.Types hashes column %q, but the data has no such column (available columns: %q); "+
				"correct the name, or remove it", hashed, names[:min(len(names), 50)])
		}
	}
	return nil
}

package mapped

import (
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// collectWarnings returns warnings about options that are ignored or cannot be applied exactly, and about tensor
// columns in file that are delivered as flat lists.
func (t *Table) warningsOf(file *ipcfile.File) (all []string) {
	for _, f := range t.fills {
		all = append(all, f.Warning)
	}
	for _, l := range t.lists {
		all = append(all, l.Warning)
	}
	types := map[string]string{}
	for _, c := range t.columns {
		if warning := file.ShapeWarning(c.Field.Name); warning != "" {
			all = append(all, file.Name+": "+warning)
		}
		types[c.Field.Name] = string(c.Kind)
		if c.Kind == ipcfile.Number {
			types[c.Field.Name] = c.Field.Type.String()
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.opts.Types)) {
		if have, read := types[name]; read && have != t.opts.Types[name] {
			all = append(all, fmt.Sprintf(traits.IgnoredTypeWarning+" of type %s: "+
				"formats other than CSV only support conversion to category", name, have))
		} else if !read && !file.Has(name) {
			all = append(all, fmt.Sprintf("Options.Types has no effect: there is no column %q", name))
		}
	}
	return slices.DeleteFunc(all, func(message string) bool { return message == "" })
}

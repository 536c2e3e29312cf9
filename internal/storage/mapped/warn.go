package mapped

import (
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/timeunit"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// collectWarnings returns warnings about options that are ignored or cannot be applied exactly, and the correction
// for the tensor columns in file.
func (t *Table) collectWarnings(file *ipcfile.File) (warnings []string) {
	for _, f := range t.fills {
		warnings = append(warnings, f.Warning)
	}
	for _, l := range t.lists {
		warnings = append(warnings, l.Warning)
	}
	types := map[string]string{}
	for _, c := range t.columns {
		if file.HasTensors(c.Field.Name) {
			warnings = append(warnings, traits.CorrectionPrefix+ipcfile.TensorCorrection)
		}
		types[c.Field.Name] = string(c.Kind)
		if c.Kind == ipcfile.Number {
			types[c.Field.Name] = c.Field.Type.String()
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.opts.Types)) {
		actual, isRead := types[name]
		unit, _ := timeunit.ParseType(t.opts.Types[name]) // an invalid type was rejected earlier
		if unit > 0 && (isRead || t.opts.Whole) {         // with Whole, the column may be a field of a struct that is not flattened
			continue
		}
		if isRead && actual != t.opts.Types[name] && t.opts.Hashes[name] == 0 {
			warnings = append(warnings, fmt.Sprintf(traits.IgnoredTypeWarning+" of type %s: "+
				"formats other than CSV only support conversion to category, hash:N and time[UNIT]", name, actual))
		} else if !isRead && !file.Has(name) {
			warnings = append(warnings, fmt.Sprintf("Options.Types has no effect: there is no column %q", name))
		}
	}
	return slices.DeleteFunc(warnings, func(message string) bool { return message == "" })
}

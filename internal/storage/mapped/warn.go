package mapped

import (
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/rows/timeunit"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// reportNotes warns about options that are ignored or cannot be applied exactly, and reports the correction
// for the tensor columns in file.
func (t *Table) reportNotes(file *ipcfile.File) {
	notes := t.opts.Notes
	for _, f := range t.fills {
		if f.Warning != "" {
			notes.Warn(f.Warning)
		}
	}
	for _, l := range t.lists {
		if l.Warning != "" {
			notes.Warn(l.Warning)
		}
	}
	types := map[string]string{}
	for _, c := range t.columns {
		if file.HasTensors(c.Field.Name) {
			notes.Correct(correction.TensorShapes)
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
		if isRead && slices.Contains(t.opts.DeferredTypes, t.opts.Types[name]) {
			continue
		}
		if isRead && actual != t.opts.Types[name] && t.opts.Hashes[name] == 0 {
			notes.Warnf("Options.Types has no effect on column %q of type %s: "+
				"formats other than CSV only support conversion to category, hash:N and time[UNIT]", name, actual)
		} else if !isRead && !file.Has(name) {
			notes.Warnf("Options.Types has no effect: there is no column %q", name)
		}
	}
}

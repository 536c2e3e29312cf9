package storage

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// checkDeclaredTypes returns an error if o.Types asks for text where t has numbers, or the reverse. Only the cells of
// CSV files can be read as either. Numbers of another type than the declared one have the right values, so they cause
// only a warning. decoded contains the types of the columns that are not read in place.
func (o Options) checkDeclaredTypes(path string, t *Table, decoded []format.Column) error {
	for _, c := range t.Columns() {
		declared, kind := o.Types[c.Name], ipcfile.Kind(c.Kind)
		wantsText := declared == "string" && (kind == ipcfile.Number || kind == ipcfile.Bool)
		wantsNumbers := kind == ipcfile.Text && slices.Contains([]string{"bool", "int64", "uint64", "float32", "float64"}, declared)
		if !wantsText && !wantsNumbers {
			continue
		}
		_, isCategorical := t.categories[c.Name]
		isAllNull := slices.ContainsFunc(decoded, func(d format.Column) bool { return d.Name == c.Name && d.Kind == "" })
		if isCategorical || isAllNull {
			continue
		}
		actual := c.Kind
		if kind == ipcfile.Number {
			actual = c.Type.String()
		}
		return fault.Optionf("shards: %s: Options.Types cannot convert column %q from %s to %s, because the files store its type; "+
			"remove the column from Options.Types, and convert its values in a transform", redact.Path(path), c.Name, actual, declared)
	}
	return nil
}

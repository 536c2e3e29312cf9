package view

import (
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	rowtraits "github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file converts numbers from JSON and CSV files to the float type in Options.Types. Go writes 1.0 as 1, so
// one field can be an int64 column in one file, and a float64 column in another. If the sources already agree on
// a column's type, that type is kept, because existing programs depend on it.

// floatTypes maps the names in Options.Types to the types that a column can be converted to.
var floatTypes = map[string]batch.Type{"float32": batch.Float32, "float64": batch.Float64}

// openWithFloatConversion calls open and allows the resulting dataset's columns to be converted to the floating-point
// types in opts.Types. Conversion happens while rows are copied into a batch, so it stays disabled if they are passed
// through, packed or serialized.
func openWithFloatConversion(opts storage.Options, mode ReadMode, open func(storage.Options) (*Set, error)) (*Set, error) {
	if isCopied := mode == Copied || mode == Bucketed; !isCopied || opts.Whole {
		return open(opts)
	}
	if opts.Warn != nil { // if a column is not converted after all, warnUnconvertedFloats issues the warning
		opts.DeferredTypes = slices.Collect(maps.Keys(floatTypes))
	}
	s, err := open(opts)
	if err == nil {
		s.table.requestedTypes = opts.Types
	}
	return s, err
}

// markForFloatConversion marks the named column for conversion to floating point in each source whose Options.Types
// requests it. It reports whether any source was newly marked.
func (s *schema) markForFloatConversion(column string) (changed bool) {
	for _, t := range s.tablesWithSchema() {
		changed = t.markForFloatConversion(column) || changed
	}
	return changed
}

func (t *sourceTable) markForFloatConversion(column string) (changed bool) {
	to, i := floatTypes[t.requestedTypes[column]], columnIndex(t.Columns(), column)
	if to == t.floatColumns[column] || i < 0 {
		return false
	}
	if c := t.Columns()[i]; c.Type == to || !t.hasTextNumbers(c) {
		return false
	}
	t.floatColumns[column] = to
	return true
}

// hasTextNumbers reports whether column c of t contains numbers that were parsed from JSON or CSV.
func (t *sourceTable) hasTextNumbers(c storage.Column) bool {
	isParsedType := c.Kind == "number" && c.Type.Size() == 8
	return isParsedType && t.batchTraits().FormatOf(c.Name).IsText()
}

// floatConversionAdvice returns a hint to append to a type mismatch error, suggesting conversion to float64. got is the
// column in t, and want is the column it must match. The result is "" if conversion would not help.
func (s *schema) floatConversionAdvice(t *sourceTable, got, want storage.Column) string {
	if s.encodesValues || s.set.packing != nil {
		return ""
	}
	isOtherFloat := want.Type != got.Type && want.Type == batch.Float64
	isConvertible := t.hasTextNumbers(got) && len(got.Shape) == len(want.Shape)
	if !isOtherFloat || !isConvertible {
		return ""
	}
	return fmt.Sprintf("set the type of column %q to %q in Options.Types for each source", got.Name, want.Type.String())
}

// warnUnconvertedFloats warns about each column that was not converted to the floating-point type requested in
// Options.Types.
func (s *schema) warnUnconvertedFloats() {
	for _, t := range s.tablesWithSchema() {
		for _, c := range t.Columns() {
			name := t.requestedTypes[c.Name]
			want, isFloat := floatTypes[name]
			isHonored := c.Type == want || t.floatColumns[c.Name] == want
			if isFloat && !isHonored {
				s.set.warn(fmt.Sprintf("%s: Options.Types has no effect on column %q: it is converted to %s only if "+
					"it is a top-level column of numbers from JSON, and its type differs between the sources", t.name, c.Name, name))
			}
		}
	}
}

// convertFloats converts c to the floating-point type chosen for it, or returns c unchanged if none was chosen. If a
// value is out of range, it returns the offending row and an error.
func (t *sourceTable) convertFloats(c batch.Column) (_ batch.Column, badRow int, err error) {
	to, count := t.floatColumns[c.Name], len(c.Data)/c.Type.Size()
	switch {
	case to == 0:
		return c, 0, nil
	case to == batch.Float64:
		c.Data = batch.Values("", batch.Append(make([]float64, 0, count), c)).Data
	case c.Type != batch.Float64:
		c.Data = batch.Values("", batch.Append(make([]float32, 0, count), c)).Data
	default:
		values := make([]float32, 0, count)
		for row := range c.Rows {
			for _, x := range batch.View[float64](c.Row(row)) {
				rounded, ok := rowtraits.TextFloat32(x)
				if !ok {
					return c, row, fmt.Errorf("value %v in column %q is out of range for float32; "+
						"set the column's type to \"float64\" in Options.Types", x, c.Name)
				}
				values = append(values, rounded)
			}
		}
		c.Data = batch.Values("", values).Data
	}
	c.Type = to
	return c, 0, nil
}

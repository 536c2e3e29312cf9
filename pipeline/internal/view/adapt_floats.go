package view

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	rowtraits "github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/shards"
)

// This file converts numbers from JSON and CSV files to the float type in Options.Types. Go writes 1.0 as 1, so
// one field can be an int64 column in one file, and a float64 column in another. If the sources already agree on
// a column's type, that type is kept, because existing programs depend on it.

// floatTypes maps the names in Options.Types to the types that a Reader can convert to.
var floatTypes = map[string]batch.Type{"float32": batch.Float32, "float64": batch.Float64}

// openForFloats calls open, and adjusts the options for the conversions that a Reader performs later.
func openForFloats(opts shards.Options, use Use, open func(shards.Options) (*Set, error)) (*Set, error) {
	isAdapted := use == Copied || use == Bucketed
	if !isAdapted || opts.Whole {
		return open(opts)
	}
	types := opts.Types
	if warn := opts.Warn; warn != nil {
		opts.Warn = func(message string) {
			var column string
			_, err := fmt.Sscanf(message, "Options.Types has no effect on column %q", &column)
			if err != nil || floatTypes[types[column]] == 0 { // otherwise, warnOfUnconvertedFloats decides
				warn(message)
			}
		}
	}
	s, err := open(opts)
	// CSV files and streams cannot be parsed as float32. Parse them as float64, and always convert the result.
	lacksFloat32 := err != nil && strings.Contains(err.Error(), `unknown type "float32"`)
	if lacksFloat32 {
		opts.Types = maps.Clone(types)
		for column, name := range types {
			if name == "float32" {
				opts.Types[column] = "float64"
			}
		}
		unknownType := err
		if s, err = open(opts); err == nil && !s.table.fileTraits().CombinedFormat().IsText() {
			s.Close()
			return nil, unknownType
		}
	}
	if err == nil {
		s.table.requestedTypes = types
	}
	return s, err
}

// resetFloats selects only the conversions of the float32 columns that openForFloats has opened as float64.
func (t *table) resetFloats() {
	t.floats = map[string]batch.Type{}
	for column, name := range t.requestedTypes {
		if name != t.opts.Types[column] {
			t.markAsFloat(column)
		}
	}
}

// markAsFloat marks a column for conversion in each table that requests it, and reports whether any mark is new.
func (r *Reader) markAsFloat(column string) (changed bool) {
	for _, t := range r.typedTables() {
		changed = t.markAsFloat(column) || changed
	}
	return changed
}

func (t *table) markAsFloat(column string) (changed bool) {
	to, i := floatTypes[t.requestedTypes[column]], columnIndex(t.Columns(), column)
	if to == t.floats[column] || i < 0 {
		return false
	}
	if c := t.Columns()[i]; c.Type == to || !t.hasTextNumbers(c) {
		return false
	}
	t.floats[column] = to
	return true
}

// hasTextNumbers reports whether column c of t contains numbers that were parsed from JSON or CSV.
func (t *table) hasTextNumbers(c shards.Column) bool {
	isParsedType := c.Kind == "number" && c.Type.Size() == 8
	return isParsedType && t.batchTraits().FormatOf(c.Name).IsText()
}

// floatAdvice returns advice if Options.Types can give column a of table ta the type of column b, and otherwise "".
func (r *Reader) floatAdvice(ta *table, a, b shards.Column) string {
	if r.whole || r.set.packing != nil {
		return ""
	}
	isOtherFloat := b.Type != a.Type && floatTypes[b.Type.String()] != 0
	isConvertible := ta.hasTextNumbers(a) && len(a.Shape) == len(b.Shape)
	if !isOtherFloat || !isConvertible {
		return ""
	}
	return fmt.Sprintf("set the type of column %q to %q in Options.Types for each source", a.Name, b.Type.String())
}

// warnOfUnconvertedFloats warns about each column that does not get the float type in Options.Types.
func (r *Reader) warnOfUnconvertedFloats() {
	for _, t := range r.typedTables() {
		for _, c := range t.Columns() {
			name := t.requestedTypes[c.Name]
			if to := floatTypes[name]; !slices.Contains([]batch.Type{0, c.Type, t.floats[c.Name]}, to) {
				r.set.warn(fmt.Sprintf("%s: Options.Types has no effect on column %q: it is converted to %s only if "+
					"it is a top-level column of numbers from JSON, and its type differs between the sources", t.name, c.Name, name))
			}
		}
	}
}

// convertFloats converts a column to its type in t.floats, and returns other columns unchanged. On failure, it also
// returns the row that caused the error.
func (t *table) convertFloats(c batch.Column) (_ batch.Column, badRow int, err error) {
	to, count := t.floats[c.Name], len(c.Data)/c.Type.Size()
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

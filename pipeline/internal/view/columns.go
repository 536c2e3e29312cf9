package view

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// This file checks that all sources of a dataset have compatible columns, and finds a common type and a padding
// value for each column of the batches.
//
// r.whole is Options.Whole. With it, a nested value carries its own type, and structs are rebuilt from their fields.

// describeColumn returns the name and type of a column, for messages.
func describeColumn(c shards.Column) string {
	if c.Kind == "number" {
		return c.Field.String()
	}
	return c.Name + " " + c.Kind
}

// columnIndex returns the index of the named column, or -1.
func columnIndex(columns []shards.Column, name string) int {
	return slices.IndexFunc(columns, func(c shards.Column) bool { return c.Name == name })
}

// isList reports whether each row of a column is an array of numbers or booleans.
func isList(c shards.Column) bool {
	return len(c.Shape) > 0 && (c.Kind == "number" || c.Kind == "bool")
}

// asNumbers reinterprets a binary column as lists of uint8, because shards store lists of uint8 or bool as
// bytes.
func asNumbers(c shards.Column) shards.Column {
	if c.Kind == "binary" {
		c.Kind = "number"
	}
	return c
}

// hasTokens reports whether a column contains lists of integers.
func hasTokens(c shards.Column) bool {
	isInteger := c.Kind == "number" && c.Type < batch.Float16
	return isInteger && len(c.Shape) == 1
}

// matchColumns compares the columns of every table with those of the first, and fails if they are incompatible.
// It appends the common columns to r.Columns, and records in table.columns where each table has them. It ignores
// the columns for which skip returns true.
func (r *Reader) matchColumns(skip func(t *table, name string) bool) error {
	tables := r.typedTables()
	reference := tables[0]
	// differenceError builds an error of the form "a has X, but b has Y".
	differenceError := func(a *table, has string, b *table, other string) error {
		advice := "select matching columns with Options.Columns, or convert one of the sources"
		if r.set.packing != nil {
			advice += "; " + keep.FillAdvice
		} else if columnIndex(reference.offeredColumns(), inputIDs) >= 0 {
			advice += "; if you intend to pack the sources, pack each one before combining them"
		}
		return fault.Optionf("pipeline: the columns of the sources differ: source %d (%s) has %s, but source %d (%s) has %s; "+advice, a.number, a.name, has, b.number, b.name, other)
	}
	firstWithClasses := map[string]*table{} // the first table with classes, by column
	referencePaths := reference.Paths()
	for _, t := range tables {
		paths := t.Paths()
		// unmatched maps the names of t's columns to their indices. Each match with the reference removes one.
		unmatched := map[string]int{}
		for i, c := range t.offeredColumns() {
			if !skip(t, c.Name) {
				unmatched[c.Name] = i
			}
		}
		for _, want := range reference.offeredColumns() {
			if skip(reference, want.Name) {
				continue
			}
			i, ok := unmatched[want.Name]
			if !ok {
				missing := fmt.Sprintf("no column %q (available columns: %q)", want.Name, columnNames(t.offeredColumns()))
				return columnMismatch{differenceError(t, missing, reference, "that column"), want.Name}
			}
			c := t.offeredColumns()[i]
			commonIndex := len(t.columns) // the index of the column in r.Columns
			if r.set.packing != nil {
				c = asNumbers(c)
			}
			t.columns = append(t.columns, i)
			if t == reference {
				r.Columns = append(r.Columns, c)
			}
			common, ok := r.reconcileColumn(t, c, commonIndex)
			if !ok {
				return columnMismatch{differenceError(t, describeColumn(c), reference, describeColumn(want)), c.Name}
			}
			r.Columns[commonIndex] = common
			// All tables that have class names for this column must have the same ones.
			switch first := firstWithClasses[c.Name]; {
			case c.Classes == nil:
			case first == nil:
				firstWithClasses[c.Name] = t
			default:
				classes := first.offeredColumns()[first.columns[commonIndex]].Classes
				if conflict(c.Classes, classes) {
					got := fmt.Sprintf("the classes %q in column %q", c.Classes[:min(20, len(c.Classes))], c.Name)
					return differenceError(t, got, first, fmt.Sprintf("%q", classes[:min(20, len(classes))]))
				}
			}
			// With Options.Whole, all rows are rebuilt into the structs of the first table, so the paths must agree.
			rebuildsStructs := r.whole && r.set.packing == nil
			if rebuildsStructs && conflict(paths[c.Name], referencePaths[c.Name]) {
				got := fmt.Sprintf("column %q at field path %q", c.Name, paths[c.Name])
				return columnMismatch{differenceError(t, got, reference, fmt.Sprintf("that column at field path %q", referencePaths[c.Name])), c.Name}
			}
			delete(unmatched, want.Name)
		}
		if len(unmatched) > 0 {
			extra := slices.Sorted(maps.Keys(unmatched))
			return columnMismatch{differenceError(t, fmt.Sprintf("the columns %q", extra), reference, "none of them"), extra[0]}
		}
		if r.set.packing == nil && !maps.EqualFunc(t.Categories(), reference.Categories(), slices.Equal) {
			return fault.Optionf("pipeline: the categorical columns of source %d (%s) and source 0 (%s) have different categories; "+
				"pass the same category list for both in Options.Types", t.number, t.name, reference.name)
		}
	}
	return nil
}

// reconcileColumn returns a column that can hold both column c of table t, and r.Columns[commonIndex], which
// describes the same column in the earlier tables. It returns false if there is none.
func (r *Reader) reconcileColumn(t *table, c shards.Column, commonIndex int) (shards.Column, bool) {
	if common, ok := r.commonColumn(r.Columns[commonIndex], c); ok {
		return common, true
	}
	if tensor, ok := r.adoptTensor(t, c, commonIndex); ok { // one side has tensors, and the other fixed-size lists
		return tensor, true
	}
	return r.adoptType(t, c, commonIndex) // succeeds if one side has only empty lists, which suit any type
}

func columnNames(columns []shards.Column) (all []string) {
	for _, c := range columns {
		all = append(all, c.Name)
	}
	return all
}

// commonColumn returns a column that can hold the rows of both a and b, if there is one. Formats store
// integers in different widths, and some fix the length of lists.
func (r *Reader) commonColumn(a, b shards.Column) (_ shards.Column, ok bool) {
	if r.whole && isNested(a) && isNested(b) { // each value has its own type
		return a, true
	}
	kinds := a.Kind + " " + b.Kind
	imageAndValue := kinds == "image value" || kinds == "value image" // see Options.ImageNames
	if r.whole && imageAndValue {
		a.Kind = "value"
		return a, true
	}
	// Widen scalars and flat lists of different integer types to int64.
	packed := r.set.packing != nil
	fitsInt64 := func(c shards.Column) bool { return (packed || c.Kind == "number") && c.Type < batch.Uint64 }
	bothIntegers := fitsInt64(a) && fitsInt64(b)
	typesDiffer := a.Type != b.Type || a.Kind != b.Kind
	if len(a.Shape) < 2 && bothIntegers && typesDiffer {
		a.Type, b.Type = batch.Int64, batch.Int64
		a.Kind, b.Kind = "number", "number"
	}
	if a.Kind != b.Kind {
		return a, false
	}
	if a.Equal(b.Field) {
		return a, true
	}
	if !isList(a) || !isList(b) || !a.Item().Equal(b.Item()) {
		return a, false
	}
	// The lists differ only in length. That is fine if variable lengths are expected anyway.
	eitherRagged := a.Ragged() || b.Ragged()
	grouped := packed || r.set.buckets
	tokensReadByRow := r.whole && hasTokens(a)
	ok = eitherRagged || grouped || tokensReadByRow
	a.Shape = append([]int{-1}, a.Shape[1:]...)
	return a, ok
}

// setPads sets r.pads to the padding value of each column. pad contains the defaults, which it overwrites with the
// tables' Options.Pad. It fails if a column has a padding value, but does not satisfy canPad.
func (r *Reader) setPads(pad map[string]float64, canPad func(shards.Column) bool) error {
	fromOptions := map[string]float64{}
	for _, t := range r.tables {
		for name, v := range t.opts.Pad {
			if r.set.packing != nil && name == t.tokenColumn {
				// Packing renames the token column.
				name = inputIDs
			}
			if other, ok := fromOptions[name]; ok && math.Float64bits(other) != math.Float64bits(v) {
				return fmt.Errorf("pipeline: source %d (%s) pads column %q with %v, but an earlier source uses %v; "+
					"use the same padding value for all sources", t.number, t.name, name, v, other)
			}
			fromOptions[name], pad[name] = v, v
		}
	}
	r.pads = make([][]byte, len(r.Columns))
	for _, name := range slices.Sorted(maps.Keys(pad)) {
		i := columnIndex(r.Columns, name)
		if i < 0 || !canPad(r.Columns[i]) {
			return fault.Optionf("pipeline: invalid Options.Pad: "+
				"column %q does not exist in the batches or is not a list column", name)
		}
		r.pads[i] = value.Of(r.Columns[i].Type, pad[name])
		if r.pads[i] == nil {
			return fault.Optionf("pipeline: invalid Options.Pad for column %q: value %v cannot be represented as %v",
				name, pad[name], r.Columns[i].Type)
		}
	}
	return nil
}

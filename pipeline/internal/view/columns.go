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

func describeColumn(c shards.Column) string {
	if c.Kind == "number" {
		return c.Field.String()
	}
	return c.Name + " " + c.Kind
}

func columnIndex(columns []shards.Column, name string) int {
	return slices.IndexFunc(columns, func(c shards.Column) bool { return c.Name == name })
}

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
	return len(c.Shape) == 1 && c.Kind == "number" && c.Type < batch.Float16
}

// matchColumns compares the columns of every table with those of the first, and fails if they are incompatible.
// It appends the common columns to r.Columns, and records in table.columns where each table has them. It ignores
// the columns for which skip returns true.
func (r *Reader) matchColumns(skip func(t *table, name string) bool) error {
	tables := r.typedTables()
	head := tables[0]
	differ := func(a *table, has string, b *table, other string) error {
		advice := "select matching columns with Options.Columns, or convert one of the sources"
		if r.set.packing != nil {
			advice += "; " + keep.FillAdvice
		} else if columnIndex(head.offered(), inputIDs) >= 0 {
			advice += "; if you intend to pack the sources, pack each one before combining them"
		}
		return fault.Optionf("pipeline: the columns of the sources differ: source %d (%s) has %s, but source %d (%s) has %s; "+advice, a.number, a.name, has, b.number, b.name, other)
	}
	labelled := map[string]*table{} // the first table with classes, by column
	headPaths := head.Paths()
	for _, t := range tables {
		paths := t.Paths()
		others := map[string]int{}
		for i, c := range t.offered() {
			if !skip(t, c.Name) {
				others[c.Name] = i
			}
		}
		for _, want := range head.offered() {
			if skip(head, want.Name) {
				continue
			}
			i, ok := others[want.Name]
			if !ok {
				missing := fmt.Sprintf("no column %q (available columns: %q)", want.Name, columnNames(t.offered()))
				return columnMismatch{differ(t, missing, head, "that column"), want.Name}
			}
			c := t.offered()[i]
			at := len(t.columns) // the index of the column in r.Columns
			if r.set.packing != nil {
				c = asNumbers(c)
			}
			t.columns = append(t.columns, i)
			if t == head {
				r.Columns = append(r.Columns, c)
			}
			both, ok := r.commonColumn(r.Columns[at], c)
			if !ok {
				both, ok = r.adoptTensor(t, c, at)
			}
			if !ok {
				both, ok = r.adoptType(t, c, at)
			}
			if !ok {
				return columnMismatch{differ(t, describeColumn(c), head, describeColumn(want)), c.Name}
			}
			r.Columns[at] = both
			if first := labelled[c.Name]; first == nil && c.Classes != nil {
				labelled[c.Name] = t
			} else if c.Classes != nil {
				classes := first.offered()[first.columns[at]].Classes
				if conflict(c.Classes, classes) {
					got := fmt.Sprintf("the classes %q in column %q", c.Classes[:min(20, len(c.Classes))], c.Name)
					return differ(t, got, first, fmt.Sprintf("%q", classes[:min(20, len(classes))]))
				}
			}
			// With Options.Whole, all rows are rebuilt into the structs of the first table, so the paths must agree.
			rebuildsStructs := r.whole && r.set.packing == nil
			if rebuildsStructs && conflict(paths[c.Name], headPaths[c.Name]) {
				got := fmt.Sprintf("column %q at field path %q", c.Name, paths[c.Name])
				return columnMismatch{differ(t, got, head, fmt.Sprintf("that column at field path %q", headPaths[c.Name])), c.Name}
			}
			delete(others, want.Name)
		}
		if len(others) > 0 {
			extra := slices.Sorted(maps.Keys(others))
			return columnMismatch{differ(t, fmt.Sprintf("the columns %q", extra), head, "none of them"), extra[0]}
		}
		if r.set.packing == nil && !maps.EqualFunc(t.Categories(), head.Categories(), slices.Equal) {
			return fault.Optionf("pipeline: source %d (%s) and source 0 (%s) have different categories; "+
				"pass the same category list for both in Options.Types", t.number, t.name, head.name)
		}
	}
	return nil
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

// setPads sets r.pads from the defaults in pad and the tables' Options.Pad. It fails if a padded column
// doesn't satisfy fits.
func (r *Reader) setPads(pad map[string]float64, fits func(shards.Column) bool) error {
	given := map[string]float64{}
	for _, t := range r.tables {
		for name, v := range t.opts.Pad {
			if r.set.packing != nil && name == t.tokens {
				name = inputIDs
			}
			if other, ok := given[name]; ok && math.Float64bits(other) != math.Float64bits(v) {
				return fmt.Errorf("pipeline: source %d (%s) pads column %q with %v, but an earlier source uses %v; "+
					"use the same padding value for all sources", t.number, t.name, name, v, other)
			}
			given[name], pad[name] = v, v
		}
	}
	r.pads = make([][]byte, len(r.Columns))
	for _, name := range slices.Sorted(maps.Keys(pad)) {
		i := columnIndex(r.Columns, name)
		if i < 0 || !fits(r.Columns[i]) {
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

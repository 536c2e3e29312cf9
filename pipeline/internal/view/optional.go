package view

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// An optional column has a value for each token, but a document or a whole source may lack it. These are
// keep.TokenTypes, and the columns that Options.Fill names. Tables and streams give an empty list for such
// a document, and gather.valuesOf fills it.

// setPacking records the options of packing. Call it while the table still has all its columns.
func (t *table) setPacking(p Packing) {
	t.lossMask = p.LossMask
	t.keep = p.Keep
	t.stored = t.Table.Columns()
	t.fills = map[string]float64{}
	for _, name := range keep.TokenTypes {
		t.fills[name] = 0
	}
	maps.Copy(t.fills, t.opts.Fill)
	for _, name := range append([]string{"*", inputIDs, attentionMask, positionIDs}, p.Keep...) {
		delete(t.fills, name)
	}
}

func (t *table) isOptional(column string) bool {
	_, ok := t.fills[column]
	return ok
}

// fillHasOtherUse reports whether Options.Fill may have a name for another reason than packing.
func (t *table) fillHasOtherUse(name string) bool {
	has := func(c shards.Column) bool { return strings.HasPrefix(name+".", c.Name+".") }
	return name == "*" || t.opts.LooseFill || t.isOwn() || len(t.opts.Matrices) > 0 || slices.ContainsFunc(t.stored, has)
}

// packs reports whether some source packs a column.
func (r *Reader) packs(name string) bool {
	return slices.ContainsFunc(r.tables, func(t *table) bool { return columnIndex(t.offered(), name) >= 0 })
}

// findFilled looks for the columns of a table's Options.Fill that no source has shown so far. The files
// were opened with Options.LooseFill, so it also refuses the names that nothing has.
func (r *Reader) findFilled(ctx context.Context, t *table) error {
	for _, name := range slices.Concat(slices.Sorted(maps.Keys(t.opts.Fill)), slices.Sorted(maps.Keys(t.opts.FillText))) {
		i := columnIndex(t.stored, name)
		mayBeList := i >= 0 && isList(t.stored[i]) || !t.fillHasOtherUse(name)
		if !mayBeList || r.packs(name) {
			continue
		}
		if i < 0 && slices.Contains(keep.TokenTypes, name) {
			t.addOptional(shards.Column{Field: batch.Field{Name: name, Type: batch.Int64, Shape: []int{-1}}, Kind: "number"})
		}
		for _, other := range r.tables {
			if other.stream != nil && other.isOptional(name) && !r.packs(name) {
				if err := other.stream.FindOptional(ctx, name); err != nil {
					return err
				}
			}
		}
		if i < 0 && !r.packs(name) {
			return fault.Optionf("pipeline: column %q in Options.Fill was not found among the per-token columns in the "+
				"first documents of %s; correct or remove the name", name, t.name)
		}
	}
	return nil
}

// shareOptional gives a table the optional columns that only other sources have. If it has no value for
// one, it takes theirs, provided that they agree.
func (r *Reader) shareOptional(t *table) error {
	for _, other := range r.tables {
		for _, c := range other.offered()[1:] { // the tokens come first
			isForLabels := c.Name == labels || r.isOnlyForLabels(other, c.Name) && c.Name != t.lossMask
			if isForLabels || columnIndex(t.offered(), c.Name) >= 0 || slices.Contains(r.keptColumns(), c.Name) {
				continue
			}
			fill, ok := other.fills[c.Name]
			differs := func(t *table) bool { return t.isOptional(c.Name) && t.fills[c.Name] != fill }
			if ok && !slices.ContainsFunc(r.tables, differs) {
				t.fills[c.Name] = fill
			}
			if !t.isOptional(c.Name) {
				continue
			}
			if t.hasUnpackable(c.Name) {
				return fault.Optionf("pipeline: source %s has per-token column %q, "+
					"but in source %s that column is not a list with one number per token; "+
					"fix the column in that source, or exclude it with Options.Columns", other.name, c.Name, t.name)
			}
			t.addOptional(asNumbers(c))
		}
	}
	return nil
}

// hasUnpackable reports whether addOptional would hide the stored values of a column that isn't packed.
// A stream reads its lists and what its transform returns, and checks them in each document.
func (t *table) hasUnpackable(name string) bool {
	i := columnIndex(t.stored, name)
	return i >= 0 && (t.stream == nil || t.stream.Transform == nil && !isList(t.stored[i]))
}

// addOptional adds a column that the table hasn't shown. Later documents of a stream may still have it.
func (t *table) addOptional(c shards.Column) {
	if t.stream != nil {
		t.stream.AddOptional(c)
		return
	}
	c.Field = keep.Ragged(c.Field)
	t.adapted = append(slices.Clip(t.offered()), c)
}

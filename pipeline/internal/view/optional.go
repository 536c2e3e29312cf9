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

// This file handles "optional" columns in packing: per-token columns that may be missing from a document or from
// a whole source. They are the token type columns (keep.TokenTypes) and those named in Options.Fill. A missing
// column is read as an empty list, which gather.valuesOf replaces with the fill value for each token.
//
// A table has two lists of columns. t.stored lists all columns of its data, and t.offeredColumns() lists those that
// it provides for packing.

// setPacking records the options of packing, and sets t.fills to the fill value of each optional column. Call it
// while the table still has all its columns.
func (t *table) setPacking(p Packing) {
	t.lossMask = p.LossMask
	t.keep = p.Keep
	t.stored = t.Table.Columns()
	t.fills = map[string]float64{}
	for _, name := range keep.TokenTypes {
		t.fills[name] = 0
	}
	maps.Copy(t.fills, t.opts.Fill)
	// "*" is Fill's wildcard rather than a column. Packing has separate rules for the other names here.
	neverOptional := append([]string{"*", inputIDs, attentionMask, positionIDs}, p.Keep...)
	for _, name := range neverOptional {
		delete(t.fills, name)
	}
}

// isOptional reports whether documents may omit a column, which is the case if it has a fill value.
func (t *table) isOptional(column string) bool {
	_, ok := t.fills[column]
	return ok
}

// fillHasOtherUse reports whether an entry of Options.Fill may serve its ordinary purpose of filling nulls,
// rather than declare an optional column.
func (t *table) fillHasOtherUse(name string) bool {
	if name == "*" {
		return true
	}
	// A name need not be in t.stored if LooseFill allows unknown names, if the table is custom data, or if
	// Options.Matrices may have combined the column with others under a new name.
	namesAreUnchecked := t.opts.LooseFill || t.isOwn() || len(t.opts.Matrices) > 0
	isColumnOrParent := func(c shards.Column) bool { return strings.HasPrefix(name+".", c.Name+".") }
	return namesAreUnchecked || slices.ContainsFunc(t.stored, isColumnOrParent)
}

// packs reports whether some source packs a column.
func (r *Reader) packs(name string) bool {
	return slices.ContainsFunc(r.tables, func(t *table) bool { return columnIndex(t.offeredColumns(), name) >= 0 })
}

// findFillColumns checks that the names in t's Options.Fill and Options.FillText match a column. This was not
// checked when t was opened, because an optional column may exist only in a different source, or only in the later
// documents of a stream. It searches the streams for columns that have not been seen yet.
func (r *Reader) findFillColumns(ctx context.Context, t *table) error {
	names := slices.Concat(slices.Sorted(maps.Keys(t.opts.Fill)), slices.Sorted(maps.Keys(t.opts.FillText)))
	for _, name := range names {
		i := columnIndex(t.stored, name)
		isStored := i >= 0
		isStoredList := isStored && isList(t.stored[i])
		if !isStoredList && t.fillHasOtherUse(name) {
			continue // an ordinary fill value for nulls
		}
		if r.packs(name) {
			continue // already found
		}
		if !isStored && slices.Contains(keep.TokenTypes, name) { // the type of these columns is known without a search
			t.addOptional(shards.Column{Field: batch.Field{Name: name, Type: batch.Int64, Shape: []int{-1}}, Kind: "number"})
		}
		// Search one stream after another. r.packs(name) becomes true as soon as one finds the column.
		for _, other := range r.tables {
			if other.stream != nil && other.isOptional(name) && !r.packs(name) {
				if err := other.stream.FindOptional(ctx, name); err != nil {
					return err
				}
			}
		}
		if !isStored && !r.packs(name) {
			return fault.Optionf("pipeline: column %q in Options.Fill was not found among the per-token columns of %s "+
				"(in a stream, only the first documents are searched); correct the name, or remove its fill value", name, t.name)
		}
	}
	return nil
}

// shareOptional adds to t the optional columns that only other sources have. If t has no fill value for such a
// column, it uses the value of the other sources, provided that they all agree.
func (r *Reader) shareOptional(t *table) error {
	for _, other := range r.tables {
		for _, c := range other.offeredColumns()[1:] { // the tokens come first
			if c.Name == labels {
				continue // a table without labels uses its tokens
			}
			if r.isOmittedLossMask(other, c.Name) && c.Name != t.lossMask {
				continue // only masks the other source's labels, and is not in the batches
			}
			if columnIndex(t.offeredColumns(), c.Name) >= 0 || slices.Contains(r.keptColumns(), c.Name) {
				continue // t has the column already, or Packing.Keep handles it
			}
			fill, otherHasFill := other.fills[c.Name]
			disagrees := func(source *table) bool { return source.isOptional(c.Name) && source.fills[c.Name] != fill }
			if otherHasFill && !slices.ContainsFunc(r.tables, disagrees) {
				t.fills[c.Name] = fill // makes the column optional in t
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

// hasUnpackable reports whether a column that the table does not pack is stored in a form that cannot be packed.
// Treating that column as missing would silently discard its values.
func (t *table) hasUnpackable(name string) bool {
	i := columnIndex(t.stored, name)
	if i < 0 {
		return false
	}
	// A table that is not a stream already packs every column that it can.
	if t.stream == nil {
		return true
	}
	// A stream checks list columns and the output of its transform itself, for each document.
	return t.stream.Transform == nil && !isList(t.stored[i])
}

// addOptional adds a column that has not been seen in the table. In a stream, later documents may still have it.
func (t *table) addOptional(c shards.Column) {
	if t.stream != nil {
		t.stream.AddOptional(c)
		return
	}
	c.Field = keep.Ragged(c.Field)
	t.adapted = append(slices.Clip(t.offeredColumns()), c) // offeredColumns returns t.adapted from now on
}

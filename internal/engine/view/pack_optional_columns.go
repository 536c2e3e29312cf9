package view

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file handles "optional" columns in packing: per-token columns that may be missing from a document or from a
// whole source. A missing column is read as an empty list, which rowGatherer.segmentValues replaces with the fill value
// for each token.
//
// The token type columns (keep.TokenTypes) are optional by default. Options.Fill replaces the nulls in any column, and
// if that is a per-token column, also makes it optional. For example, with Options.Fill {"weights": 1}, a document of
// 3 tokens that has no weights gets [1, 1, 1].
//
// A table has two lists of columns. t.storedColumns lists all columns of its data, and t.effectiveColumns() lists
// those that it provides for packing.

// optionalFillValues returns the default value of each per-token column that documents may omit. requested holds the
// user's values, and columns such as token_type_ids otherwise default to 0. Columns in excluded, and special ones such
// as input_ids, get no default.
func optionalFillValues(requested map[string]float64, excluded []string) map[string]float64 {
	fills := map[string]float64{}
	for _, name := range keep.TokenTypes {
		fills[name] = 0
	}
	maps.Copy(fills, requested)
	// "*" is the wildcard of Options.Fill, not a column. The other names have their own rules in packing.
	neverOptional := append([]string{"*", inputIDs, attentionMask, positionIDs}, excluded...)
	for _, name := range neverOptional {
		delete(fills, name)
	}
	return fills
}

// isOptional reports whether documents may omit a column, which is the case if it has a fill value.
func (t *sourceTable) isOptional(column string) bool {
	_, ok := t.fillValues[column]
	return ok
}

// checkFillColumnsExist checks that every column for which t has a fill value exists. The check cannot be made when t
// is opened, because the column may appear only in another source or later in a stream.
func (p *packer) checkFillColumnsExist(ctx context.Context, t *sourceTable) error {
	names := slices.Concat(slices.Sorted(maps.Keys(t.opts.Fill)), slices.Sorted(maps.Keys(t.opts.FillText)))
	for _, name := range names {
		if t.allowsUnusedFill(name) {
			continue
		}
		if p.anySourceProvides(name) { // already found
			continue
		}
		isStored := hasColumn(t.storedColumns, name)
		if !isStored && slices.Contains(keep.TokenTypes, name) {
			// A token type column always contains integers, so it can be added without finding it in the data.
			t.addOptionalColumn(int64ListColumn(name))
		}
		// Search even if the column is stored: a stream may need more documents to see that it has one value per token.
		if err := p.searchStreams(ctx, name); err != nil {
			return err
		}
		if found := isStored || p.anySourceProvides(name); !found {
			return fault.Optionf("pipeline: a fill value is set for column %q, but no such column was found in %s; "+
				"correct the name, or remove the fill value (in a stream, the column must have "+
				"one value per token and appear in the first documents)", name, t.name)
		}
	}
	return nil
}

// allowsUnusedFill reports whether the user may set a fill value for the named column even though packed batches do not
// contain it. Normally that is an error, but it is legitimate for a scalar column, for example, where the value
// replaces nulls.
func (t *sourceTable) allowsUnusedFill(name string) bool {
	if i := columnIndex(t.storedColumns, name); i >= 0 && isList(t.storedColumns[i]) {
		return false // a list may be a per-token column
	}
	if name == "*" { // the wildcard
		return true
	}
	// Even an unknown name is accepted if Options.LooseFill is set, if the table is a user's pipeline.Data, or if
	// Options.Matrices may have combined the column with others under a new name.
	if t.opts.LooseFill || t.isCustom() || len(t.opts.Matrices) > 0 {
		return true
	}
	// Nulls can occur only in a stored column, or in a field within one, such as "meta.score" within "meta".
	coversName := func(c storage.Column) bool { return name == c.Name || strings.HasPrefix(name, c.Name+".") }
	return slices.ContainsFunc(t.storedColumns, coversName)
}

// anySourceProvides reports whether at least one source outputs the named column.
func (p *packer) anySourceProvides(name string) bool {
	return slices.ContainsFunc(p.tables, func(t *sourceTable) bool { return hasColumn(t.effectiveColumns(), name) })
}

// searchStreams reads ahead in each stream that has a fill value for the named column, stopping once the column is
// found. It is not an error if no stream has the column.
func (p *packer) searchStreams(ctx context.Context, name string) error {
	for _, t := range p.tables {
		if t.stream == nil || !t.isOptional(name) {
			continue
		}
		if p.anySourceProvides(name) {
			return nil
		}
		if err := t.stream.FindOptional(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// addMissingOptionalColumns extends t's schema with the columns that exist only in other sources and have a fill value,
// so that rows from all sources can share a batch.
func (p *packer) addMissingOptionalColumns(t *sourceTable) error {
	for _, other := range p.tables {
		for _, c := range other.effectiveColumns()[1:] { // skip the tokens, which come first
			if !p.lacksRequiredColumn(t, other, c.Name) {
				continue
			}
			if fill, ok := p.commonFillValue(other, c.Name); ok {
				t.fillValues[c.Name] = fill // t adopts the fill value of other, which makes the column optional in t
			}
			if !t.isOptional(c.Name) {
				continue // without a fill value, the column is simply missing, which matchColumns reports later
			}
			if t.hasUnpackableColumn(c.Name) { // treating the column as missing would silently discard its values
				return fault.Optionf("pipeline: cannot pack column %q: it has one number per token in source %s, but not in source %s; "+
					"store it as one number per token in both sources, or exclude it with Options.Columns", c.Name, other.name, t.name)
			}
			t.addOptionalColumn(asUint8Lists(c)) // a column of bytes is packed as lists of uint8
		}
	}
	return nil
}

// lacksRequiredColumn reports whether t is missing the named column of the table peer and needs it for their rows to
// share a batch. Some columns, such as labels, are never required.
func (p *packer) lacksRequiredColumn(t, peer *sourceTable, name string) bool {
	switch {
	case name == labels: // a table without labels uses its tokens
		return false
	case p.isOmittedLossMask(peer, name) && name != t.lossMask:
		return false // the column is only the other table's loss mask, and does not appear in the batches
	case slices.Contains(peer.inspectedColumns(), name): // it does not appear in the batches
		return false
	case slices.Contains(p.keptColumns(), name): // any source may omit a column of Packing.Keep
		return false
	}
	return !hasColumn(t.effectiveColumns(), name)
}

// commonFillValue returns source's fill value for the named column. ok is false if source has none or another source
// specifies a different one.
func (p *packer) commonFillValue(source *sourceTable, name string) (fill float64, ok bool) {
	fill, ok = source.fillValues[name]
	disagrees := func(other *sourceTable) bool { return other.isOptional(name) && other.fillValues[name] != fill }
	return fill, ok && !slices.ContainsFunc(p.tables, disagrees)
}

// hasUnpackableColumn reports whether t stores the named column in a form that sequence packing does not support. It
// must be called only for columns that were not chosen for packing.
func (t *sourceTable) hasUnpackableColumn(name string) bool {
	i := columnIndex(t.storedColumns, name)
	if i < 0 {
		return false
	}
	if t.stream == nil {
		return true // if the column could be packed, it would be among t.effectiveColumns()
	}
	// In a stream, a list may yet prove packable, and a transform may change any column. The stream checks those cases
	// itself, for each document.
	mayBePackable := t.stream.Transform != nil || isList(t.storedColumns[i])
	return !mayBePackable
}

// addOptionalColumn adds c to the table's schema even though no document so far contains it. In a stream, later
// documents may still supply values.
func (t *sourceTable) addOptionalColumn(c storage.Column) {
	if t.stream != nil {
		t.stream.AddOptional(c)
		return
	}
	c.Field = keep.Ragged(c.Field)
	// Add c to the result of effectiveColumns, which is t.adapted once that is set.
	t.adapted = append(slices.Clip(t.effectiveColumns()), c)
}

package view

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file determines the types of the "kept" columns in packed batches. These are the columns named in
// Packing.Keep, such as pixel_values, which do not have one value per token. A batch has the kept columns of all
// sources. The documents of a source that lacks a kept column contribute no items to that column.
//
// position_ids is a special case. Keeping it replaces the positions that packing would generate, and adds no column.

// keptColumnState describes the columns listed in Packing.Keep, such as pixel_values, which are carried into packed
// batches even though they need not have one value per token.
type keptColumnState struct {
	keptNames      []string        // column names, excluding position_ids; last in the batch schema
	keepsPositions bool            // whether stored position_ids replace the generated ones
	keptFields     *keep.Fields    // type and shape of each column, shared by all sources
	widenToInt64   map[string]bool // columns whose integers are converted to int64
}

// keptColumns returns the names of the extra columns to carry into packed batches: the union of the Packing.Keep option
// over all sources.
func (p *packer) keptColumns() (names []string) {
	for _, t := range p.tables {
		for _, name := range t.keepColumns {
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// checkKeptColumnExists checks that the named column, which is listed in Packing.Keep, exists in at least one source.
// Streaming sources may read ahead to find it.
func (p *packer) checkKeptColumnExists(ctx context.Context, name string) error {
	var sources []*sourceTable
	for _, t := range p.tables {
		if t.keepsColumn(name) {
			sources = append(sources, t)
		}
	}
	if slices.ContainsFunc(sources, func(t *sourceTable) bool { return t.hasSeenColumn(name) }) {
		return nil
	}
	var seenInstead string // describes the columns that a source does have, for the error
	for _, t := range sources {
		if t.stream == nil {
			seenInstead = cmp.Or(seenInstead, fmt.Sprintf("dataset %s has the columns %q", t.name, columnNames(t.storedColumns)))
			continue
		}
		seenInStream, err := t.stream.FindKeptColumn(ctx, name)
		if err != nil {
			return err
		}
		if t.hasSeenColumn(name) {
			return nil
		}
		seenInstead = seenInStream
	}
	advice := ""
	if name != positionIDs && slices.ContainsFunc(sources, (*sourceTable).isTransformed) {
		advice = "; if only a few documents have the column, make the transform return an empty array for the other documents"
	}
	return fault.Optionf("pipeline: column %q in Packing.Keep was not found in any document (%s); "+
		"correct or remove the name%s", name, seenInstead, advice)
}

// hasSeenColumn reports whether the table has the named column. For a stream, it considers only the documents read so
// far.
func (t *sourceTable) hasSeenColumn(name string) bool {
	if t.stream != nil {
		return t.stream.HasKeptColumn(name)
	}
	return hasColumn(t.Columns(), name)
}

// addKeptColumns adds the columns listed in Packing.Keep, such as pixel_values, to the batch schema.
func (p *packer) addKeptColumns() error {
	p.keptNames = nil
	p.keptFields = new(keep.Fields)
	p.widenToInt64 = map[string]bool{}
	for _, name := range p.keptColumns() {
		if name != positionIDs && hasColumn(p.Columns, name) {
			return fault.Optionf("pipeline: column %q is listed in Packing.Keep for some sources but not for others; "+
				"list it for all sources or for none", name)
		}
		field, err := p.unifyKeptField(name)
		if err != nil {
			return err
		}
		if name == positionIDs {
			p.useKeptPositions(field)
			continue
		}
		p.keptNames = append(p.keptNames, name)
		p.Columns = append(p.Columns, storage.Column{Field: field, Kind: keep.Kind})
	}
	return nil
}

// useKeptPositions makes packed batches use the documents' stored position IDs instead of generated ones.
// Multidimensional positions of shape [tokens, axes] are transposed to [axes, length] in each packed row.
func (p *packer) useKeptPositions(stored batch.Field) {
	p.keepsPositions = true
	if len(stored.Shape) > 1 {
		axes := stored.Shape[1]
		p.Columns[positionsColumn].Shape = []int{axes, p.set.packing.Length}
		p.Columns[positionsColumn].Kind = "positions"
	}
}

// unifyKeptField finds and records a type and shape that all sources can share for an extra column kept in packed
// batches, such as pixel_values. Different integer types are widened to int64; any other difference is an error.
func (p *packer) unifyKeptField(name string) (batch.Field, error) {
	fieldByTable := map[int]batch.Field{}
	types := map[batch.Type]bool{}
	for _, t := range p.tables {
		if field, known := p.lookUpKeptField(t, name); known {
			fieldByTable[t.index] = field
			types[field.Type] = true
		}
	}
	p.widenToInt64[name] = name == positionIDs || len(types) > 1
	for _, number := range slices.Sorted(maps.Keys(fieldByTable)) {
		if err := p.recordKeptField(fieldByTable[number]); err != nil {
			return batch.Field{}, fault.Optionf("pipeline: source %d (%s): %w", number, p.tables[number].name, err)
		}
	}
	common, _ := p.keptFields.Of(name) // a list of bytes, if no document has revealed the type yet
	return common, nil
}

// lookUpKeptField returns the type and shape in t of an extra column kept in packed batches, such as pixel_values.
// known is false if t lacks the column, does not list it in Packing.Keep, or has no values from which to infer its
// type.
func (p *packer) lookUpKeptField(t *sourceTable, name string) (field batch.Field, known bool) {
	i := columnIndex(t.Columns(), name)
	if !t.keepsColumn(name) || i < 0 {
		return batch.Field{}, false
	}
	if t.stream != nil {
		return t.stream.KeptField(name)
	}
	field = t.Columns()[i].Field
	// A column with only empty lists reports int64 as a placeholder, which should not conflict with other sources.
	mayBePlaceholder := field.Type == batch.Int64 && len(field.Shape) == 1
	hasOtherSources := len(p.tables) > 1
	if mayBePlaceholder && hasOtherSources && t.startsWithEmptyLists(name) {
		return field, false
	}
	return field, true
}

// recordKeptField records the type and shape of an extra column kept in packed batches, such as pixel_values. It
// returns an error if they conflict with those recorded earlier.
func (p *packer) recordKeptField(f batch.Field) error {
	fitsInt64 := f.Type < batch.Uint64 // the types before Uint64 are the other integers
	if p.widenToInt64[f.Name] && fitsInt64 {
		f.Type = batch.Int64
	}
	return p.keptFields.Learn(f)
}

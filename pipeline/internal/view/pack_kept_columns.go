package view

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// This file determines the types of the "kept" columns in packed batches. These are the columns named in
// Packing.Keep, such as pixel_values, which do not have one value per token. A batch has the kept columns of all
// sources. The documents of a source that lacks a kept column contribute no items to that column.
//
// position_ids is a special case. Keeping it replaces the positions that packing would generate, and adds no column.

// keptColumnState describes the kept columns of a Reader's batches. It is embedded in Reader.
type keptColumnState struct {
	keptNames      []string        // the kept columns except position_ids; they come last in Reader.Columns
	keepsPositions bool            // whether position_ids is kept
	keptFields     *keep.Fields    // the type and shape of each kept column, across all sources
	widenToInt64   map[string]bool // the kept columns whose integers are converted to int64
}

// keptColumns returns the names in Packing.Keep of all sources. Unlike r.kept, they may include position_ids.
func (r *Reader) keptColumns() (names []string) {
	for _, t := range r.tables {
		for _, name := range t.keepColumns {
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// findKeptColumn verifies that at least one source has the named kept column. Streams may read and transform more
// rows to find it.
func (r *Reader) findKeptColumn(ctx context.Context, name string) error {
	var sources []*sourceTable
	for _, t := range r.tables {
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
		seenInStream, err := t.stream.Find(ctx, name)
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

// hasSeenColumn reports whether the table has a column. For a stream, only the documents read so far count.
func (t *sourceTable) hasSeenColumn(name string) bool {
	if t.stream != nil {
		return t.stream.Has(name)
	}
	return hasColumn(t.Columns(), name)
}

// addKeptColumns adds the kept columns to r.Columns.
func (r *Reader) addKeptColumns() error {
	r.keptNames = nil
	r.keptFields = new(keep.Fields)
	r.widenToInt64 = map[string]bool{}
	for _, name := range r.keptColumns() {
		if name != positionIDs && hasColumn(r.Columns, name) {
			return fault.Optionf("pipeline: column %q is listed in Packing.Keep for some sources but not for others; "+
				"list it for all sources or for none", name)
		}
		field, err := r.unifyKeptField(name)
		if err != nil {
			return err
		}
		if name == positionIDs {
			r.useKeptPositions(field)
			continue
		}
		r.keptNames = append(r.keptNames, name)
		r.Columns = append(r.Columns, shards.Column{Field: field, Kind: keep.Kind})
	}
	return nil
}

// useKeptPositions makes the batches use the documents' own positions. If those have the shape [tokens, axes], each
// packed row gets the shape [axes, length].
func (r *Reader) useKeptPositions(stored batch.Field) {
	r.keepsPositions = true
	if len(stored.Shape) > 1 {
		axes := stored.Shape[1]
		r.Columns[positionsColumn].Shape = []int{axes, r.set.packing.Length}
		r.Columns[positionsColumn].Kind = "positions"
	}
}

// unifyKeptField returns the type and shape of a kept column across all sources, and records them in r.keptFields. It
// fails if the sources conflict. Integers of different types do not conflict, because they are converted to int64.
func (r *Reader) unifyKeptField(name string) (batch.Field, error) {
	fieldByTable := map[int]batch.Field{}
	types := map[batch.Type]bool{}
	for _, t := range r.tables {
		if field, known := r.lookUpKeptField(t, name); known {
			fieldByTable[t.index] = field
			types[field.Type] = true
		}
	}
	r.widenToInt64[name] = name == positionIDs || len(types) > 1
	for _, number := range slices.Sorted(maps.Keys(fieldByTable)) {
		if err := r.recordKeptField(fieldByTable[number]); err != nil {
			return batch.Field{}, fault.Optionf("pipeline: source %d (%s): %w", number, r.tables[number].name, err)
		}
	}
	common, _ := r.keptFields.Of(name) // a list of bytes, if no document has revealed the type yet
	return common, nil
}

// lookUpKeptField returns the type and shape of a kept column in t. known is false if t does not keep or does not have
// the column, or if no document has revealed its type yet.
func (r *Reader) lookUpKeptField(t *sourceTable, name string) (field batch.Field, known bool) {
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
	hasOtherSources := len(r.tables) > 1
	if mayBePlaceholder && hasOtherSources && t.startsWithEmptyLists(name) {
		return field, false
	}
	return field, true
}

// recordKeptField records the type and shape of a kept column, and fails if it differs from an earlier record.
func (r *Reader) recordKeptField(f batch.Field) error {
	fitsInt64 := f.Type < batch.Uint64 // the types before Uint64 are the other integers
	if r.widenToInt64[f.Name] && fitsInt64 {
		f.Type = batch.Int64
	}
	return r.keptFields.Learn(f)
}

package engine

import (
	"bytes"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/match"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file carries metadata over from a batch to the batch that user code has made from it. Row metadata belongs to
// single rows, so it must follow them if they move. Traits belong to whole columns.

// rowMetadata is a copy of a batch's per-row metadata.
type rowMetadata struct {
	Sources []int                   // the index of the dataset that each row came from
	Origins [][]batch.Origin        // the file locations that each row was read from
	Nulls   map[string][]batch.Null // each row's null status, by column name
}

// cloneMetadata returns a copy of b's per-row metadata.
func cloneMetadata(b *batch.Batch) rowMetadata {
	metadata := rowMetadata{slices.Clone(b.Sources), slices.Clone(b.Origins), maps.Clone(b.Nulls)}
	for column, nulls := range metadata.Nulls {
		metadata.Nulls[column] = slices.Clone(nulls)
	}
	return metadata
}

// inheritMetadata copies per-row metadata from a transform's input to its output batch, matching rows by sample
// index. inputSamples lists the sample indices of the input rows. Fields that are already set in out are not
// overwritten.
func inheritMetadata(out *batch.Batch, in rowMetadata, inputSamples []int) {
	hasMetadata := in.Sources != nil || in.Origins != nil || in.Nulls != nil
	isUntraceable := out.Traits.Unnumbered // out was built without sample numbers
	if !hasMetadata || isUntraceable {
		return
	}
	originalRows, ok := findOriginalRows(out.Samples, inputSamples)
	if !ok {
		return
	}
	// Sources and Origins are optional, so check that the input has an entry for each row.
	if out.Sources == nil && len(in.Sources) == len(inputSamples) {
		out.Sources = selectRows(in.Sources, originalRows)
	}
	if out.Origins == nil && len(in.Origins) == len(inputSamples) {
		out.Origins = selectRows(in.Origins, originalRows)
	}
	if out.Nulls == nil && in.Nulls != nil {
		out.Nulls = map[string][]batch.Null{}
		for column, nulls := range in.Nulls {
			out.Nulls[column] = selectRows(nulls, originalRows)
		}
	}
}

// dropStaleSourceFormats removes the per-dataset file formats from out, a transform's output batch, unless every row
// is still attributed to the same dataset as in the input. Otherwise batch.Scan could decode a row using another
// dataset's format. inputSamples lists the sample indices of the input rows.
func dropStaleSourceFormats(out *batch.Batch, in rowMetadata, inputSamples []int) {
	if out.Traits.SourceFormats == nil {
		return
	}
	rows := match.Rows(out.Samples, inputSamples)
	isTraceable := len(in.Sources) == len(inputSamples) && !slices.Contains(rows, -1)
	if !isTraceable || !slices.Equal(out.Sources, selectRows(in.Sources, rows)) {
		out.Traits.SourceFormats = nil
	}
}

// findOriginalRows returns the position in input of each sample in output. For example, input [5 6 7] and output [7
// 5] yield [2 0]. If a sample is not found and the slices have equal lengths, it keeps its position. If it is not
// found and the lengths differ, ok is false.
func findOriginalRows(output, input []int) (originalRows []int, ok bool) {
	originalRows = match.Rows(output, input) // -1 for a sample that is not in input
	for i, row := range originalRows {
		if row >= 0 {
			continue
		}
		if len(originalRows) != len(input) {
			return nil, false
		}
		originalRows[i] = i // unknown sample number, but the same row count: assume that the row has not moved
	}
	return originalRows, true
}

// selectRows returns the elements of values at the given row indices.
func selectRows[T any](values []T, rows []int) []T {
	picked := make([]T, len(rows))
	for i, row := range rows {
		picked[i] = values[row]
	}
	return picked
}

// inheritTraits copies storage metadata from a transform's input batch to its output batch: the source file format,
// and the time unit and encodings of each unchanged column.
func inheritTraits(out, in *batch.Batch) {
	if out.Traits.Units != nil { // the output already has traits of its own
		return
	}
	if !out.Traits.FromStructs { // batch.FromStructs encodes values anew, so the input's format does not apply to them
		out.Traits.Format = in.Traits.CombinedFormat()
		out.Traits.SourceFormats = in.Traits.SourceFormats
		out.Traits.Booleans = in.Traits.Booleans
	}
	hasColumnTraits := len(in.Traits.Units)+len(in.Traits.Encodings) > 0
	hasData := in.Slab != nil // without the input's memory, the columns cannot be compared
	if !hasColumnTraits || !hasData {
		return
	}
	inherited := traits.New() // will replace out.Traits, if any column has something to inherit
	inherited.Unnumbered = out.Traits.Unnumbered
	inherited.Booleans = out.Traits.Booleans
	inherited.Format = out.Traits.Format
	inherited.SourceFormats = out.Traits.SourceFormats
	for _, f := range in.Layout.Fields() {
		unit := in.Traits.Units[f.Name]
		// WithFormat(Unknown) removes the column's own file format, so that the format of the batch applies.
		encodings := in.Traits.Encodings[f.Name].WithFormat(traits.Unknown)
		if unit == 0 && encodings == nil {
			continue
		}
		sameField := slices.ContainsFunc(out.Layout.Fields(), f.Equal)
		if sameField && bytes.Equal(out.Column(f.Name).Data, in.Column(f.Name).Data) {
			inherited.Add(f.Name, unit, encodings)
		}
	}
	if len(inherited.Units)+len(inherited.Encodings) > 0 {
		out.Traits = inherited
	}
}

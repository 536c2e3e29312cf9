package view

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
)

// This file copies the values of "kept" columns into packed batches. These are the columns named in Packing.Keep,
// such as pixel_values. Each document has any number of items in such a column, and a batch concatenates them.
// If position_ids is kept, it has one item per token, and replaces the positions that packing would generate.
//
// A segment is a run of tokens in one packed row: a document, a part of one, or padding.

// keptValues holds one document's data for a column listed in Packing.Keep, such as pixel_values. The zero value means
// that the document has no data.
type keptValues struct {
	data      []byte
	numItems  int
	valueType batch.Type
}

// gatherKeptColumns collects the values of the columns listed in Packing.Keep from the documents read by g. The result
// maps each column name to one entry per segment, and is nil if there are no such columns.
func (p *packer) gatherKeptColumns(g *rowGatherer, segments []segment) (kept map[string][]keptValues, err error) {
	for i, c := range p.Columns {
		isKeptPositions := i == positionsColumn && p.keepsPositions
		if c.Kind != keep.Kind && !isKeptPositions {
			continue
		}
		if kept == nil {
			kept = map[string][]keptValues{}
		}
		if kept[c.Name], err = p.gatherKeptColumn(g, segments, c.Name); err != nil {
			return nil, err
		}
	}
	return kept, nil
}

// gatherKeptColumn collects the values of one extra column that the user keeps in packed batches, such as pixel_values,
// from the documents read by g. The result has one entry per segment; entries for padding are empty.
func (p *packer) gatherKeptColumn(g *rowGatherer, segments []segment, name string) ([]keptValues, error) {
	values := make([]keptValues, len(segments))
	for i, s := range segments {
		// Positions belong to the tokens of each segment. Other values go with the first segment of their document.
		isLaterSegment := i > 0 && s.rowRef == segments[i-1].rowRef
		if s.isPadding() || isLaterSegment && name != positionIDs {
			continue
		}
		data, items := g.keptItems(s.rowRef, name)
		if items == 0 {
			continue
		}
		field := g.batches[s.table].Column(name).Field
		if err := p.recordKeptField(field); err != nil {
			return nil, fault.Optionf("pipeline: %s: %w", g.documentName(s.rowRef), err)
		}
		if name == positionIDs {
			if items != s.documentLength {
				return nil, g.errorAt(s.rowRef, "column %q has %d positions for %d tokens; expected one position per token",
					name, items, s.documentLength)
			}
			itemBytes := len(data) / items
			data, items = data[s.offset*itemBytes:][:s.length*itemBytes], s.length
		}
		values[i] = keptValues{data: data, numItems: items, valueType: field.Type}
	}
	p.warnIfPerTokenColumnKept(name, values, segments)
	return values, nil
}

// keptItems returns the raw bytes and item count of a document's value in the named per-document column, such as
// pixel_values.
func (g *rowGatherer) keptItems(document *rowRef, name string) (data []byte, items int) {
	t := g.tables[document.table]
	// A stream provides the values beside its batch. Other tables have them in their batch.
	if pieces := g.pieces[document.table]; pieces != nil && t.keepsColumn(name) {
		return pieces.Kept(columnIndex(t.Columns(), name), document.row)
	}
	return t.keptItems(g.batches[document.table], name, document.row)
}

// documentName describes a document for use in error messages, as in "row 7 of train".
func (g *rowGatherer) documentName(document *rowRef) string {
	t := g.tables[document.table]
	if t.stream != nil {
		return fmt.Sprintf("a document of source %d (%s)", t.index, t.name)
	}
	return fmt.Sprintf("row %d of %s", g.tableRow(document), t.name)
}

func totalItems(values []keptValues) (total int) {
	for _, v := range values {
		total += v.numItems
	}
	return total
}

// copyKeptValues concatenates values, which has one entry per segment, into the variable-length column dst and sets
// dst's row offsets. For example, if the first row has segments with 2 and 3 items and the second has one with 4, the
// offsets are [0, 5, 9].
func copyKeptValues(dst listColumn, values []keptValues, segments []segment, rowLength int) {
	dst.Offsets[0] = 0
	tokensBefore, itemsCopied := 0, 0
	for i, v := range values {
		if v.numItems > 0 {
			destination := dst.Data[itemsCopied*dst.itemBytes:][:v.numItems*dst.itemBytes]
			copyAs(destination, dst.Type, v.data, v.valueType)
		}
		itemsCopied += v.numItems
		row := tokensBefore / rowLength
		dst.Offsets[row+1] = int32(itemsCopied) // the row's last segment sets the final value
		tokensBefore += segments[i].length
	}
}

// copyPositions copies each document's stored position IDs from values to dst. Positions may have several axes, such as
// time, height and width, and are transposed from [tokens, axes] to [rows, axes, rowLength]. A segment without stored
// positions is numbered from 0 on every axis.
func copyPositions(dst batch.Column, values []keptValues, segments []segment, rowLength int) {
	positions := batch.View[int64](dst)
	axes := dst.Values() / rowLength // Values is the number of values in one row
	var stored []int64               // the positions of the current document; the buffer is reused
	tokensBefore, sequenceStart := 0, 0
	for i, s := range segments {
		if !s.continues {
			sequenceStart = tokensBefore
		}
		stored = values[i].appendInt64(stored[:0])
		row, startInRow := tokensBefore/rowLength, tokensBefore%rowLength
		for axis := range axes {
			axisStart := (row*axes + axis) * rowLength
			destination := positions[axisStart+startInRow:][:s.length]
			for token := range destination {
				if len(stored) > 0 {
					destination[token] = stored[token*axes+axis]
				} else {
					destination[token] = int64(tokensBefore - sequenceStart + token)
				}
			}
		}
		tokensBefore += s.length
	}
}

// appendInt64 converts the values to int64 and appends them to dst.
func (v keptValues) appendInt64(dst []int64) []int64 {
	if v.numItems == 0 {
		return dst
	}
	return batch.Append(dst, batch.Column{Field: batch.Field{Type: v.valueType}, Data: v.data})
}

// warnIfPerTokenColumnKept warns if a column listed in Packing.Keep has one number per token. Columns in that list are
// concatenated without padding, so the numbers would not line up with their tokens. values[i] holds the column's data
// for segments[i].
func (p *packer) warnIfPerTokenColumnKept(column string, values []keptValues, segments []segment) {
	hasLists := slices.ContainsFunc(values, func(v keptValues) bool { return v.numItems > 1 })
	if column == positionIDs || !hasLists { // kept positions do line up with the tokens
		return
	}
	// This check runs only for the first batch that has lists. Checking every batch would find matches by chance.
	p.warned.Do("flattened "+column, func() {
		if hasOneNumberPerToken(values, segments) {
			p.tables[0].opts.Warn(fmt.Sprintf("per-token column %q is flattened by Packing.Keep and will not line up "+
				"with input_ids; remove it from Packing.Keep; "+keep.FillAdvice, column))
		}
	})
}

// hasOneNumberPerToken reports whether every non-empty values[i] holds exactly one number per token of the document of
// segments[i].
func hasOneNumberPerToken(values []keptValues, segments []segment) bool {
	for i, v := range values {
		if v.numItems == 0 {
			continue
		}
		hasScalarItems := len(v.data) == v.numItems*v.valueType.Size()
		if !hasScalarItems || v.numItems != segments[i].documentLength {
			return false
		}
	}
	return true
}

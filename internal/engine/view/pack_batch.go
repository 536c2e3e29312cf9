package view

import (
	"bytes"
	"context"
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file builds batches of packed rows. Each row is a sequence of segments, where a segment is all or part of a
// document, or the padding at the end of the row (pack_segments.go).
//
// A batch has per-token columns such as input_ids, then boundary columns such as cu_seq_lens_q, and then the "kept"
// columns that Packing.Keep names (pack_columns.go).

// readPacked reads the documents needed by step and packs them into a batch of fixed-length token sequences.
func (p *packer) readPacked(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if tokens := len(step.Samples) * p.set.packing.Length; tokens > math.MaxInt32 {
		return nil, fmt.Errorf("pipeline: a batch of %d tokens is too large for 32-bit sequence offsets (cu_seq_lens_q); "+
			"reduce the batch size", tokens)
	}
	const documentsPerRow = 32 // an estimate, used only to preallocate memory
	// g collects the documents of the step from all tables.
	g := p.newRowGatherer(documentsPerRow * len(step.Samples))
	defer g.release()
	segments, err := p.readSegments(ctx, step, g)
	if err != nil {
		return nil, err
	}
	kept, err := p.gatherKeptColumns(g, segments)
	if err != nil {
		return nil, err
	}
	b, err := p.newPackedBatch(step, countSequences(segments), kept)
	if err != nil {
		return nil, err
	}
	if err := p.fillPackedBatch(b, g, segments, kept); err != nil {
		b.Release()
		return nil, err
	}
	if p.encodesValues { // Options.Whole asks for an encoded copy instead of b
		defer b.Release()
		return p.encodeBatch(b)
	}
	return b, nil
}

// newPackedBatch allocates a batch of packed rows. sequenceCount is the total number of sequences and padding
// runs in the batch. kept holds per-document data, such as images, and is used only to size those columns.
func (p *packer) newPackedBatch(step batch.Step, sequenceCount int, kept map[string][]keptValues) (*batch.Batch, error) {
	fields := make([]batch.Field, len(p.Columns))
	raggedItems := []int{} // the total number of items in each ragged column
	for i, c := range p.Columns {
		fields[i] = c.Field
		if c.Kind == keep.Kind {
			// A kept column has a placeholder type until a document has values in it. That may have happened only in
			// this batch, so look up the current type, whether it is known or still the placeholder.
			fields[i], _ = p.keptFields.Of(c.Name)
		}
		if !c.Ragged() {
			continue
		}
		if values, isKept := kept[c.Name]; isKept {
			raggedItems = append(raggedItems, totalItems(values))
		} else { // cu_seq_lens_q and cu_seq_lens_k have the start of each sequence, and the end of the last one
			raggedItems = append(raggedItems, sequenceCount+1)
		}
	}
	layout, err := batch.NewLayout(fields, len(step.Samples), raggedItems...)
	if err != nil {
		return nil, err
	}
	return batch.New(step, layout, p.alloc)
}

// fillPackedBatch writes the documents read by g into the packed batch b, in the layout given by segments, and applies
// the loss mask to the labels. kept holds per-document data, such as images, by column name.
func (p *packer) fillPackedBatch(b *batch.Batch, g *rowGatherer, segments []segment, kept map[string][]keptValues) error {
	for i, pad := range p.padValues { // p.padValues has the padding value of each per-token column
		if i == positionsColumn { // generated below
			continue
		}
		column := newListColumn(b.Layout.At(b.Slab, i))
		if err := g.copySegments(column, g.column(i), segments, pad); err != nil {
			return err
		}
	}
	p.markBoundaries(b, segments) // writes the positions and the boundary columns
	for name, values := range kept {
		if name == positionIDs { // overwrite the generated positions
			copyPositions(b.Column(name), values, segments, p.set.packing.Length)
		} else {
			copyKeptValues(newListColumn(b.Column(name)), values, segments, p.set.packing.Length)
		}
	}
	labelValues := batch.View[int64](b.Layout.At(b.Slab, labelsColumn))
	return p.maskLabels(labelValues, g, segments)
}

// copySegments fills dst, a per-token column of a packed batch. Document segments are copied from byTable, which holds
// the column's data from each table, and padding segments are filled with pad.
func (g *rowGatherer) copySegments(dst listColumn, byTable []listColumn, segments []segment, pad []byte) error {
	unfilled := dst.Data
	for _, s := range segments {
		destination := unfilled[:s.length*dst.itemBytes]
		unfilled = unfilled[len(destination):]
		if s.isPadding() {
			fillWith(destination, pad)
			continue
		}
		from := &byTable[s.table]
		values, err := g.segmentValues(from, s)
		if err != nil {
			return err
		}
		copyAs(destination, dst.Type, values, from.Type)
	}
	return nil
}

// segmentValues returns the values in column c for the range of tokens covered by s. If the document omits the column
// and a fill value is configured, the result repeats that value for each token.
func (g *rowGatherer) segmentValues(c *listColumn, s segment) ([]byte, error) {
	values, n := c.row(s.row)
	if t := g.tables[s.table]; n == 0 && t.isOptional(c.Name) {
		fill := value.EncodeNumber(c.Type, t.fillValues[c.Name])
		if fill == nil {
			return nil, fault.Optionf("pipeline: invalid Options.Fill for column %q: value %v cannot be represented as %v",
				c.Name, t.fillValues[c.Name], c.Type)
		}
		segmentBytes := s.length * c.itemBytes
		return bytes.Repeat(fill, segmentBytes/len(fill)), nil
	}
	if n != s.documentLength {
		return nil, g.errorAt(s.rowRef, "column %q has %d values for %d tokens; "+
			"fix the row, or exclude the column with the Options.Columns option; "+keep.FillAdvice, c.Name, n, s.documentLength)
	}
	return values[s.offset*c.itemBytes:][:s.length*c.itemBytes], nil
}

// encodeBatch returns a copy of b in which each value is serialized along with its type, for callers that read rows
// individually.
func (p *packer) encodeBatch(b *batch.Batch) (*batch.Batch, error) {
	columns := make([]batch.Column, len(p.Columns))
	for i, c := range p.Columns {
		column := b.Layout.At(b.Slab, i)
		encoded := make([][]byte, len(b.Samples))
		for row := range encoded {
			cell := (*value.Buffer)(&encoded[row]) // writing to cell fills encoded[row]
			if c.Kind == keep.Kind {
				encodeAsTensor(cell, column.Row(row))
			} else {
				cell.Row(column, c.Kind, row, nil)
			}
		}
		columns[i] = batch.Ragged(c.Name, encoded)
	}
	return batch.From(b.Step, columns...)
}

// encodeAsTensor serializes items to dst as a single tensor, or as null if there are no items.
func encodeAsTensor(dst *value.Buffer, items batch.Column) {
	if items.Rows == 0 {
		dst.Add(value.Null, nil)
		return
	}
	// Reinterpret n items of shape [a, b] as one row of shape [n, a, b].
	items.Shape = append([]int{items.Rows}, items.Shape...)
	items.Rows = 1
	dst.Row(items, "number", 0, nil)
}

package view

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// This file builds batches of packed rows. Each row is a sequence of segments, where a segment is all or part of
// a document, or the padding at the end of the row. "Kept" columns are those named in Packing.Keep.

// These are the indices of the first columns of a packed batch. They are followed by the other per-token
// columns, attentionColumns, and the kept columns.
const (
	idsColumn = iota
	labelsColumn
	positionsColumn
)

// sequenceIndex is the column that Packing.Flatten adds.
const sequenceIndex = "seq_idx"

var attentionColumns = []shards.Column{
	{Field: batch.Field{Name: "cu_seq_lens_q", Type: batch.Int32, Shape: []int{-1}}, Kind: "offsets"},
	{Field: batch.Field{Name: "cu_seq_lens_k", Type: batch.Int32, Shape: []int{-1}}, Kind: "offsets"},
	{Field: batch.Field{Name: "max_length_q", Type: batch.Int32}, Kind: "scalar"},
	{Field: batch.Field{Name: "max_length_k", Type: batch.Int32}, Kind: "scalar"},
}

// describePacked sets the columns of packed batches.
func (r *Reader) describePacked(ctx context.Context) error {
	// Search for kept columns first, because the documents that have them also reveal the token type columns.
	for _, name := range r.keptColumns() {
		if err := r.findKept(ctx, name); err != nil {
			return err
		}
	}
	for _, t := range r.tables {
		if err := r.findFilled(ctx, t); err != nil {
			return err
		}
	}
	for _, name := range []string{inputIDs, labels, positionIDs} {
		r.Columns = append(r.Columns, shards.Column{Field: batch.Field{Name: name, Type: batch.Int64, Shape: []int{-1}}, Kind: "number"})
	}
	for _, t := range r.tables {
		if err := r.shareOptional(t); err != nil {
			return err
		}
		if t.isOptional(t.lossMask) {
			if err := t.checkLossMask(t.lossMask, t.offered()); err != nil {
				return err
			}
		}
		given := columnIndex(t.Columns(), labels)
		if given >= 0 && !hasTokens(t.Columns()[given]) {
			return fault.Optionf("pipeline: %s: cannot pack column %s: labels must be lists of integers; "+
				"rename the column, or exclude it with Options.Columns", t.name, describeColumn(t.Columns()[given]))
		}
		// Map the first three columns to the table's: input_ids is its column 0, labels default to the same
		// column, and position_ids is generated.
		t.columns = []int{0, max(0, given), -1}
		t.findLossMasks()
	}
	addsSequenceIndex := r.set.packing.Flatten
	if r.whole {
		// Rows that are read individually have no attentionColumns. Position 0 normally marks the start of each
		// document, so seq_idx is required only with custom positions.
		addsSequenceIndex = slices.Contains(r.keptColumns(), positionIDs)
	}
	skip := func(t *table, name string) bool {
		if name == t.tokens || name == labels {
			return true
		}
		isGenerated := name == sequenceIndex && (addsSequenceIndex || r.set.packing.Flatten)
		return isGenerated || r.isOnlyForLabels(t, name) || slices.Contains(t.keep, name)
	}
	if err := r.matchColumns(skip); err != nil {
		return err
	}
	pad := map[string]float64{}
	for i, c := range r.Columns {
		r.Columns[i].Shape = append([]int{r.set.packing.Length}, c.Shape[1:]...)
		pad[c.Name] = 0
	}
	pad[inputIDs], pad[labels] = float64(r.set.packing.Pad), ignoredLabel
	for _, s := range r.set.collect(isPacked) {
		if s.packing.Pad != r.set.packing.Pad {
			return s.errorf("this source uses padding token %d, but source 0 uses %d; "+
				"use the same padding token for all sources", s.packing.Pad, r.set.packing.Pad)
		}
	}
	if err := r.setPads(pad, isList); err != nil {
		return err
	}
	if !r.whole {
		r.Columns = append(r.Columns, attentionColumns...)
	}
	if addsSequenceIndex {
		field := batch.Field{Name: sequenceIndex, Type: batch.Int32, Shape: []int{r.set.packing.Length}}
		r.Columns = append(r.Columns, shards.Column{Field: field, Kind: "number"})
	}
	if err := r.describeKept(); err != nil {
		return err
	}
	for _, t := range r.tables {
		for _, name := range slices.Concat(t.leftOut, t.leftOutImages) {
			t.warnOfLeftOut(name)
		}
	}
	return nil
}

// isPacked reports whether a set makes packed rows itself, and doesn't just select or join them.
func isPacked(s *Set) bool { return s.plan != nil || s.table != nil && s.packing != nil }

// segment is a part of a packed row: some tokens of a document, or padding.
type segment struct {
	*rowRef        // nil for padding
	offset, length int
	documentLength int
}

// readPacked returns a batch of packed rows.
func (r *Reader) readPacked(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if tokens := len(step.Samples) * r.set.packing.Length; tokens > math.MaxInt32 {
		return nil, fmt.Errorf("pipeline: a batch of %d tokens overflows the 32-bit offsets in cu_seq_lens_q; "+
			"reduce the batch size", tokens)
	}
	g := r.newGather(32 * len(step.Samples))
	defer g.release()
	segments, err := r.segments(ctx, step, g)
	if err != nil {
		return nil, err
	}
	fields := make([]batch.Field, len(r.Columns))
	items := []int{}
	kept := map[string][]keptValues{}
	for i, c := range r.Columns {
		fields[i] = c.Field
		n := len(segments) + 1 // the number of items if the column is ragged; this is the value for cu_seq_lens
		isKeptPositions := i == positionsColumn && r.keepsPositions
		if c.Kind == keep.Kind || isKeptPositions {
			if kept[c.Name], n, err = r.gatherKept(g, segments, c.Name); err != nil {
				return nil, err
			}
		}
		if c.Kind == keep.Kind {
			fields[i], _ = r.keptFields.Of(c.Name)
		}
		if c.Ragged() {
			items = append(items, n)
		}
	}
	b, err := newBatch(step, fields, items, r.alloc)
	if err != nil {
		return nil, err
	}
	for i, pad := range r.pads {
		if i == positionsColumn {
			continue
		}
		if err := copySegments(cellsOf(b.Layout.At(b.Slab, i)), g, i, segments, pad); err != nil {
			b.Release()
			return nil, err
		}
	}
	r.markDocuments(b, segments)
	for name, values := range kept {
		if name == positionIDs {
			copyPositions(b.Column(name), values, segments, r.set.packing.Length)
		} else {
			copyKept(cellsOf(b.Column(name)), values, segments, r.set.packing.Length)
		}
	}
	if err := r.maskLabels(batch.View[int64](b.Layout.At(b.Slab, labelsColumn)), g, segments); err != nil {
		b.Release()
		return nil, err
	}
	r.warnOfPadding(ctx, g)
	if r.whole {
		defer b.Release()
		return r.encode(b)
	}
	return b, nil
}

// segments gathers the documents of a step. It returns the segments of all its packed rows, in order.
func (r *Reader) segments(ctx context.Context, step batch.Step, g *gather) ([]segment, error) {
	offsets := make([]int, 0, cap(g.refs)) // for each piece, its first token within its document
	ends := make([]int, len(step.Samples)) // for each packed row, the end of its pieces in offsets
	type plannedRow struct{ ref, length int }
	var planned []plannedRow // documents from custom data, whose length may have changed since planning
	for k, sample := range step.Samples {
		leaf, group := r.set.find(sample)
		documents, pieces, err := leaf.piecesOf(ctx, group)
		if err != nil {
			return nil, err
		}
		for _, p := range pieces {
			if documents.plannedLength != nil {
				planned = append(planned, plannedRow{len(g.refs), int(documents.plannedLength(p.Document))})
			}
			g.add(documents, p.Document, sample)
			offsets = append(offsets, p.Offset)
		}
		ends[k] = len(offsets)
	}
	if err := g.read(ctx, step); err != nil {
		return nil, err
	}
	if len(r.kept) > 0 || r.keepsPositions {
		if err := g.refuseNulls(); err != nil {
			return nil, err
		}
	}
	segments := make([]segment, 0, len(offsets)+len(ends))
	tokens := g.column(idsColumn)
	i := 0
	for _, then := range planned {
		p := &g.refs[then.ref]
		if _, n := tokens[p.table].row(p.row); n != then.length {
			return nil, g.errorAt(p, "the row length has changed from %d to %d since the dataset was packed; "+
				"keep row lengths constant, or reopen the dataset", then.length, n)
		}
	}
	for _, end := range ends {
		free := r.set.packing.Length
		for ; i < end; i++ {
			p := &g.refs[i]
			_, n := tokens[p.table].row(p.row)
			s := segment{rowRef: p, offset: offsets[i], length: min(free, n-offsets[i]), documentLength: n}
			if s.length <= 0 {
				return nil, g.errorAt(p, "the row length has changed since the dataset was packed; reopen the dataset")
			}
			if s.length < n {
				g.tables[p.table].warnOfSplit()
			}
			segments = append(segments, s)
			free -= s.length
		}
		if free > 0 {
			segments = append(segments, segment{length: free})
		}
	}
	return segments, nil
}

// piecesOf returns the pieces of documents that make up a packed row, and the set to read them from. A stream
// packs its own rows, and returns the next piece each time that a read repeats the packed row's number.
func (s *Set) piecesOf(ctx context.Context, row int) (*Set, []groups.Piece, error) {
	if s.streams {
		n, err := s.table.stream.Pieces(ctx, row)
		return s, slices.Repeat([]groups.Piece{{Document: row}}, n), err
	}
	pieces, err := s.plan.Group(ctx, row)
	return s.child, pieces, err
}

// errorAt returns a batch.SampleError that names the file and row of p.
func (g *gather) errorAt(p *rowRef, format string, args ...any) error {
	t := g.tables[p.table]
	row := g.rows[p.table][p.row]
	return &batch.SampleError{Sample: p.sample, Err: fmt.Errorf("%s: row %d of %s: %s", t.File(row), row, t.name, fmt.Sprintf(format, args...))}
}

// copySegments fills column i.
func copySegments(to cells, g *gather, i int, segments []segment, pad []byte) error {
	from, rest := g.column(i), to.Data
	for _, s := range segments {
		part := rest[:s.length*to.item]
		rest = rest[len(part):]
		if s.rowRef == nil {
			repeat(part, pad)
			continue
		}
		c := &from[s.table]
		values, err := g.valuesOf(c, s)
		if err != nil {
			return err
		}
		copyAs(part, to.Type, values, c.Type)
	}
	return nil
}

// valuesOf returns a column's values for the tokens of a segment. If the document omits an optional column, it
// returns the fill value for each token.
func (g *gather) valuesOf(c *cells, s segment) ([]byte, error) {
	values, n := c.row(s.row)
	if t := g.tables[s.table]; n == 0 && t.isOptional(c.Name) {
		fill := value.Of(c.Type, t.fills[c.Name])
		if fill == nil {
			return nil, fault.Optionf("pipeline: invalid Options.Fill for column %q: value %v cannot be represented as %v",
				c.Name, t.fills[c.Name], c.Type)
		}
		return bytes.Repeat(fill, s.length*c.item/len(fill)), nil
	}
	if n != s.documentLength {
		return nil, g.errorAt(s.rowRef, "column %q has %d values for %d tokens; "+
			"fix the row, or exclude the column with Options.Columns; "+keep.FillAdvice, c.Name, n, s.documentLength)
	}
	return values[s.offset*c.item:][:s.length*c.item], nil
}

// markDocuments records the boundaries between segments: it restarts the positions at 0, ignores the first label
// of each segment, and fills attentionColumns and seq_idx.
func (r *Reader) markDocuments(b *batch.Batch, segments []segment) {
	column := func(i int) batch.Column { return b.Layout.At(b.Slab, i) }
	positions := batch.View[int64](column(positionsColumn))
	targets := batch.View[int64](column(labelsColumn))
	ends := make([]int32, 1, len(segments)+1) // cu_seq_lens: 0, and then the end of each segment
	rows := make([]int32, len(b.Samples)+1)   // the offsets that divide ends among the packed rows
	var longest []int64                       // the positions of the longest segment so far, which later segments copy
	at := 0
	for _, s := range segments {
		own := positions[at:][:s.length]
		for k := copy(own, longest); k < len(own); k++ {
			own[k] = int64(k)
		}
		if len(own) > len(longest) {
			longest = own
		}
		ends = append(ends, int32(at+s.length))
		targets[at] = ignoredLabel
		rows[1+at/r.set.packing.Length] = int32(len(ends))
		at += s.length
	}
	for i := len(r.pads); i < len(r.Columns)-len(r.kept); i++ {
		switch c := column(i); {
		case c.Name == sequenceIndex:
			numberDocuments(batch.View[int32](c), ends)
		case c.Ragged(): // cu_seq_lens_q and cu_seq_lens_k
			copy(c.Offsets, rows)
			copy(batch.View[int32](c), ends)
		default: // max_length_q and max_length_k
			repeat(c.Data, value.Of(batch.Int32, float64(len(longest))))
		}
	}
}

// numberDocuments gives each token the number of its document. Document i has the tokens from
// offsets[i] to offsets[i+1].
func numberDocuments(numbers, offsets []int32) {
	for i, end := range offsets[1:] {
		for k := offsets[i]; k < end; k++ {
			numbers[k] = int32(i)
		}
	}
}

// encode returns a copy of a batch in which each cell is an encoded value, for shards.Options.Whole.
func (r *Reader) encode(b *batch.Batch) (*batch.Batch, error) {
	columns := make([]batch.Column, len(r.Columns))
	for i, c := range r.Columns {
		rows := make([][]byte, len(b.Samples))
		for k := range rows {
			column := b.Layout.At(b.Slab, i)
			row := (*value.Buffer)(&rows[k])
			if c.Kind == keep.Kind {
				encodeKept(row, column.Row(k))
			} else {
				row.Row(column, c.Kind, k, nil)
			}
		}
		columns[i] = batch.Ragged(c.Name, rows)
	}
	return batch.From(b.Step, columns...)
}

// encodeKept adds the items of a packed row as one tensor, or a null if there are none.
func encodeKept(to *value.Buffer, items batch.Column) {
	if items.Rows == 0 {
		to.Add(value.Null, nil)
		return
	}
	items.Shape = append([]int{items.Rows}, items.Shape...)
	items.Rows = 1
	to.Row(items, "number", 0, nil)
}

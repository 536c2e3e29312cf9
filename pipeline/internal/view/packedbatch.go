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

// This file builds batches of packed rows. Each row is a sequence of segments, where a segment is all or part of a
// document, or the padding at the end of the row. For example, a row of 8 tokens with documents of 3 and 4 tokens
// has segments of length 3, 4 and 1.
//
// A batch has three groups of columns, in this order:
//
//  1. Per-token columns: input_ids, labels, position_ids, and any others that the documents have.
//  2. Boundary columns, which tell the model where the segments end: attentionColumns and seq_idx.
//  3. Kept columns: those named in Packing.Keep, which need not have one value per token.

// These are the indices of the first three per-token columns.
const (
	idsColumn = iota
	labelsColumn
	positionsColumn
)

// sequenceIndex is the column that Packing.Flatten adds.
const sequenceIndex = "seq_idx"

// attentionColumns are the arguments of variable-length attention: the offsets of all segments in the batch, and the
// length of the longest one.
var attentionColumns = []shards.Column{
	{Field: batch.Field{Name: "cu_seq_lens_q", Type: batch.Int32, Shape: []int{-1}}, Kind: "offsets"},
	{Field: batch.Field{Name: "cu_seq_lens_k", Type: batch.Int32, Shape: []int{-1}}, Kind: "offsets"},
	{Field: batch.Field{Name: "max_length_q", Type: batch.Int32}, Kind: "scalar"},
	{Field: batch.Field{Name: "max_length_k", Type: batch.Int32}, Kind: "scalar"},
}

// describePacked sets r.Columns to the columns of packed batches.
func (r *Reader) describePacked(ctx context.Context) error {
	if err := r.findRequestedColumns(ctx); err != nil {
		return err
	}
	if err := r.describePerTokenColumns(); err != nil {
		return err
	}
	if err := r.setPackedPads(); err != nil {
		return err
	}
	r.describeBoundaryColumns()
	if err := r.describeKept(); err != nil {
		return err
	}
	for _, t := range r.tables { // report the stored columns that are in none of the three groups
		for _, name := range slices.Concat(t.leftOut, t.leftOutImages) {
			t.warnOfLeftOut(name)
		}
	}
	return nil
}

// findRequestedColumns verifies that the columns named in Packing.Keep and Options.Fill exist. A stream may have to
// read more documents to find them.
func (r *Reader) findRequestedColumns(ctx context.Context) error {
	// Search for kept columns first, because the documents that have them also reveal the token type columns.
	for _, name := range r.keptColumns() {
		if err := r.findKeptColumn(ctx, name); err != nil {
			return err
		}
	}
	for _, t := range r.tables {
		if err := r.findFillColumns(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

// describePerTokenColumns appends the per-token columns to r.Columns. It fails if the tables disagree on them.
func (r *Reader) describePerTokenColumns() error {
	for _, name := range []string{inputIDs, labels, positionIDs} {
		r.Columns = append(r.Columns, shards.Column{Field: batch.Field{Name: name, Type: batch.Int64, Shape: []int{-1}}, Kind: "number"})
	}
	for _, t := range r.tables {
		if err := r.prepareForPacking(t); err != nil {
			return err
		}
	}
	// Append the remaining per-token columns, which all tables must have in common.
	if err := r.matchColumns(r.isHandledSeparately); err != nil {
		return err
	}
	for i, c := range r.Columns { // every packed row has the same length
		r.Columns[i].Shape = append([]int{r.set.packing.Length}, c.Shape[1:]...)
	}
	return nil
}

// prepareForPacking determines which columns of t provide the tokens, the labels and the loss mask.
func (r *Reader) prepareForPacking(t *table) error {
	// A column is optional if it has a fill value. Give t the optional columns that only other tables store.
	if err := r.shareOptional(t); err != nil {
		return err
	}
	if t.isOptional(t.lossMask) { // the mask may have been added just now, so Pack could not check it
		if err := t.checkLossMask(t.lossMask, t.offeredColumns()); err != nil {
			return err
		}
	}
	const tokensIndex = 0 // a table that is opened for packing has its tokens first
	labelsIndex := columnIndex(t.Columns(), labels)
	if labelsIndex < 0 { // without stored labels, the tokens serve as labels
		labelsIndex = tokensIndex
	} else if !hasTokens(t.Columns()[labelsIndex]) {
		return fault.Optionf("pipeline: %s: cannot pack column %s: labels must be lists of integers; "+
			"rename the column, or exclude it with Options.Columns", t.name, describeColumn(t.Columns()[labelsIndex]))
	}
	const generated = -1 // the column is not read from the table
	t.columns = []int{idsColumn: tokensIndex, labelsColumn: labelsIndex, positionsColumn: generated}
	t.findLossMasks()
	return nil
}

// isHandledSeparately reports whether a column of t has a special role, and so is not packed as an ordinary
// per-token column.
func (r *Reader) isHandledSeparately(t *table, name string) bool {
	if name == t.tokenColumn || name == labels {
		return true
	}
	isGenerated := name == sequenceIndex && (r.addsSequenceIndex() || r.set.packing.Flatten)
	return isGenerated || r.isOmittedLossMask(t, name) || slices.Contains(t.keep, name)
}

// addsSequenceIndex reports whether the batches get the column seq_idx.
func (r *Reader) addsSequenceIndex() bool {
	if r.whole {
		// In a row that is read individually, position 0 normally marks the start of each document. So seq_idx is
		// required only with custom positions.
		return slices.Contains(r.keptColumns(), positionIDs)
	}
	return r.set.packing.Flatten
}

// setPackedPads sets r.pads to the padding value of each per-token column.
func (r *Reader) setPackedPads() error {
	pad := map[string]float64{} // the defaults, which Options.Pad may override
	for _, c := range r.Columns {
		pad[c.Name] = 0
	}
	pad[inputIDs] = float64(r.set.packing.Pad)
	pad[labels] = ignoredLabel
	for _, s := range r.set.collect(isPacked) {
		if s.packing.Pad != r.set.packing.Pad {
			return s.errorf("this source uses padding token %d, but source 0 uses %d; "+
				"use the same padding token for all sources", s.packing.Pad, r.set.packing.Pad)
		}
	}
	return r.setPads(pad, isList)
}

// describeBoundaryColumns appends the boundary columns to r.Columns.
func (r *Reader) describeBoundaryColumns() {
	if !r.whole { // attentionColumns describe an entire batch, so individually read rows do not get them
		r.Columns = append(r.Columns, attentionColumns...)
	}
	if r.addsSequenceIndex() {
		field := batch.Field{Name: sequenceIndex, Type: batch.Int32, Shape: []int{r.set.packing.Length}}
		r.Columns = append(r.Columns, shards.Column{Field: field, Kind: "number"})
	}
}

// isPacked reports whether a set makes packed rows itself, and doesn't just select or join them.
func isPacked(s *Set) bool {
	isPackedStream := s.table != nil && s.packing != nil
	return s.plan != nil || isPackedStream
}

// segment is a part of a packed row: some tokens of a document, or padding.
type segment struct {
	*rowRef            // locates the document among the gathered rows; nil for padding
	offset         int // the index of the segment's first token within the document
	length         int // the number of tokens in the segment
	documentLength int // the number of tokens in the whole document
}

// isPadding reports whether the segment fills the end of a row, and so has no document.
func (s segment) isPadding() bool { return s.rowRef == nil }

// readPacked returns a batch of packed rows.
func (r *Reader) readPacked(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if tokens := len(step.Samples) * r.set.packing.Length; tokens > math.MaxInt32 {
		return nil, fmt.Errorf("pipeline: a batch of %d tokens overflows the 32-bit offsets in cu_seq_lens_q; "+
			"reduce the batch size", tokens)
	}
	const documentsPerRow = 32 // an estimate, used only to preallocate memory
	g := r.newGather(documentsPerRow * len(step.Samples))
	defer g.release()
	segments, err := r.readSegments(ctx, step, g)
	if err != nil {
		return nil, err
	}
	kept := map[string][]keptValues{} // the values of each kept column, by segment; filled by newPackedBatch
	b, err := r.newPackedBatch(step, g, segments, kept)
	if err != nil {
		return nil, err
	}
	if err := r.fillPackedBatch(b, g, segments, kept); err != nil {
		b.Release()
		return nil, err
	}
	r.warnOfPadding(ctx, g) // warns if the tokenizer had already padded the documents
	if r.whole {
		defer b.Release()
		return r.encode(b)
	}
	return b, nil
}

// newPackedBatch allocates a batch for the segments. Its size depends on the values of the kept columns, so
// newPackedBatch also collects those values, and stores them in kept.
func (r *Reader) newPackedBatch(step batch.Step, g *gather, segments []segment, kept map[string][]keptValues) (*batch.Batch, error) {
	fields := make([]batch.Field, len(r.Columns))
	raggedItems := []int{} // the total number of items in each ragged column
	for i, c := range r.Columns {
		fields[i] = c.Field
		var items int
		var err error
		switch {
		case c.Kind == keep.Kind: // a kept column
			kept[c.Name], items, err = r.gatherKept(g, segments, c.Name)
			fields[i], _ = r.keptFields.Of(c.Name) // these documents may be the first to reveal the type and shape
		case i == positionsColumn && r.keepsPositions: // Packing.Keep names position_ids, so use the stored positions
			kept[c.Name], items, err = r.gatherKept(g, segments, c.Name)
		case c.Ragged(): // cu_seq_lens_q and cu_seq_lens_k
			items = len(segments) + 1
		}
		if err != nil {
			return nil, err
		}
		if c.Ragged() {
			raggedItems = append(raggedItems, items)
		}
	}
	return newBatch(step, fields, raggedItems, r.alloc)
}

// fillPackedBatch writes all columns of b, and then applies the loss mask to its labels.
func (r *Reader) fillPackedBatch(b *batch.Batch, g *gather, segments []segment, kept map[string][]keptValues) error {
	for i, pad := range r.pads { // for each per-token column
		if i == positionsColumn { // markDocuments generates the positions
			continue
		}
		column := cellsOf(b.Layout.At(b.Slab, i))
		if err := copySegments(column, g, i, segments, pad); err != nil {
			return err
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
	targets := batch.View[int64](b.Layout.At(b.Slab, labelsColumn))
	return r.maskLabels(targets, g, segments)
}

// expectedLength is the number of tokens that the document at gather.refs[ref] had when the packing was planned.
type expectedLength struct{ ref, length int }

// readSegments reads the documents of a step into g. It returns the segments of all its packed rows, in order.
func (r *Reader) readSegments(ctx context.Context, step batch.Step, g *gather) ([]segment, error) {
	// The plan lists the "pieces" of each packed row. A piece is a segment whose length is not known yet: just a
	// document and a token offset in it. The document goes in g.refs, and the offset in pieceOffsets.
	pieceOffsets := make([]int, 0, cap(g.refs))
	rowEnds := make([]int, len(step.Samples)) // where each row's pieces end: rows of 2 and 3 pieces give [2, 5]
	var planned []expectedLength
	for k, sample := range step.Samples {
		packedSet, packedRow := r.set.find(sample)
		documents, pieces, err := packedSet.piecesOf(ctx, packedRow)
		if err != nil {
			return nil, err
		}
		for _, piece := range pieces {
			if documents.plannedLength != nil { // custom data, whose lengths may have changed since planning
				length := int(documents.plannedLength(piece.Document))
				planned = append(planned, expectedLength{ref: len(g.refs), length: length})
			}
			g.add(documents, piece.Document, sample)
			pieceOffsets = append(pieceOffsets, piece.Offset)
		}
		rowEnds[k] = len(pieceOffsets)
	}
	if err := g.read(ctx, step); err != nil {
		return nil, err
	}
	// If Packing.Keep names any column (r.kept omits position_ids), the tables let nulls through, so check them here.
	if len(r.kept) > 0 || r.keepsPositions {
		if err := g.refuseNulls(); err != nil {
			return nil, err
		}
	}
	tokens := g.column(idsColumn) // by table
	for _, expected := range planned {
		ref := &g.refs[expected.ref]
		if _, length := tokens[ref.table].row(ref.row); length != expected.length {
			return nil, g.errorAt(ref, "the row length has changed from %d to %d since the dataset was packed; "+
				"keep row lengths constant, or reopen the dataset", expected.length, length)
		}
	}
	return r.cutSegments(g, tokens, pieceOffsets, rowEnds)
}

// cutSegments turns the pieces that readSegments has read into segments. Each piece extends to the end of its
// document or of its packed row, whichever comes first. Any space left in a row becomes padding.
func (r *Reader) cutSegments(g *gather, tokens []cells, pieceOffsets, rowEnds []int) ([]segment, error) {
	segments := make([]segment, 0, len(pieceOffsets)+len(rowEnds))
	piece := 0
	for _, rowEnd := range rowEnds {
		free := r.set.packing.Length // the tokens that still fit in this row
		for ; piece < rowEnd; piece++ {
			ref := &g.refs[piece]
			_, documentLength := tokens[ref.table].row(ref.row)
			offset := pieceOffsets[piece]
			s := segment{rowRef: ref, offset: offset, length: min(free, documentLength-offset), documentLength: documentLength}
			if s.length <= 0 {
				return nil, g.errorAt(ref, "the row length has changed since the dataset was packed; reopen the dataset")
			}
			if s.length < documentLength {
				g.tables[ref.table].warnOfSplit()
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

// piecesOf returns the set to read a packed row's documents from, and the pieces that make up the row.
func (s *Set) piecesOf(ctx context.Context, row int) (*Set, []groups.Piece, error) {
	if s.streams {
		// A stream's documents have no numbers of their own. To read the 3 pieces of packed row 7, one requests the
		// rows [7, 7, 7] from the stream.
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

// copySegments fills to, which is per-token column i of a batch, with the values of each segment in turn.
func copySegments(to cells, g *gather, i int, segments []segment, pad []byte) error {
	from := g.column(i) // by table
	rest := to.Data     // the bytes that are not filled yet
	for _, s := range segments {
		part := rest[:s.length*to.itemBytes]
		rest = rest[len(part):]
		if s.isPadding() {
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
		return bytes.Repeat(fill, s.length*c.itemBytes/len(fill)), nil
	}
	if n != s.documentLength {
		return nil, g.errorAt(s.rowRef, "column %q has %d values for %d tokens; "+
			"fix the row, or exclude the column with the Options.Columns option; "+keep.FillAdvice, c.Name, n, s.documentLength)
	}
	return values[s.offset*c.itemBytes:][:s.length*c.itemBytes], nil
}

// markDocuments records the boundaries between segments: it restarts the positions at 0, ignores the first label
// of each segment, and fills attentionColumns and seq_idx.
//
// For example, take two rows of 8 tokens, with segments of length [3, 5] and [8]. Their boundaries (cu_seq_lens) are
// [0, 3, 8, 16]. That list is stored as a ragged column with the rows [0, 3, 8] and [16], so its row offsets
// are [0, 3, 4].
func (r *Reader) markDocuments(b *batch.Batch, segments []segment) {
	column := func(i int) batch.Column { return b.Layout.At(b.Slab, i) }
	positions := batch.View[int64](column(positionsColumn))
	targets := batch.View[int64](column(labelsColumn))
	boundaries := make([]int32, 1, len(segments)+1) // cu_seq_lens: 0, and then the end of each segment
	rowOffsets := make([]int32, len(b.Samples)+1)
	// longestPositions holds 0, 1, 2, ... for the longest segment so far. Copying it is faster than counting.
	var longestPositions []int64
	start := 0 // the index of the segment's first token within the batch
	for _, s := range segments {
		segmentPositions := positions[start:][:s.length]
		copied := copy(segmentPositions, longestPositions)
		for k := copied; k < len(segmentPositions); k++ {
			segmentPositions[k] = int64(k)
		}
		if len(segmentPositions) > len(longestPositions) {
			longestPositions = segmentPositions
		}
		boundaries = append(boundaries, int32(start+s.length))
		targets[start] = ignoredLabel
		row := start / r.set.packing.Length
		rowOffsets[row+1] = int32(len(boundaries)) // the row's last segment sets the final value
		start += s.length
	}
	maxLength := len(longestPositions)
	perTokenColumns := len(r.pads)
	firstKeptColumn := len(r.Columns) - len(r.kept)
	for i := perTokenColumns; i < firstKeptColumn; i++ { // for each boundary column
		switch c := column(i); {
		case c.Name == sequenceIndex:
			numberDocuments(batch.View[int32](c), boundaries)
		case c.Ragged(): // cu_seq_lens_q and cu_seq_lens_k
			copy(c.Offsets, rowOffsets)
			copy(batch.View[int32](c), boundaries)
		default: // max_length_q and max_length_k
			repeat(c.Data, value.Of(batch.Int32, float64(maxLength)))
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
	// Reinterpret n items of shape [a, b] as one row of shape [n, a, b].
	items.Shape = append([]int{items.Rows}, items.Shape...)
	items.Rows = 1
	to.Row(items, "number", 0, nil)
}

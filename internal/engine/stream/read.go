package stream

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/document"
)

// This file copies the rows of a stream into batches.
//
// A sample number identifies one output row. The row consists of pieces, and a piece p refers to row p.row of p.output,
// the output of one call of the transform. Without packing, an output row is a single piece. With packing, it has one
// piece for each document in it: p.length tokens, starting at token p.offset.
//
// A packed stream may have kept columns (Packing.Keep), with per-document values such as images. They may be
// large, so they are not copied. All other columns are.
//
// An item is one element of a row's list, such as a token. In a ragged column, the lists vary in length.

// awaitPieces waits until sample is in memory and returns the documents or document pieces that make up its row.
func (s *Stream) awaitPieces(ctx context.Context, sample int) ([]documentPiece, error) {
	// After a resume, no row is available until the stream has been checked for changes.
	if err := s.AwaitChangeCheck(ctx); err != nil {
		return nil, err
	}
	l, laneRow, err := s.locateSample(sample)
	if err != nil {
		return nil, err
	}
	chunk := l.requestChunk(laneRow) // the chunk that contains the row, or nil if it is not ready
	if chunk == nil {
		s.stall.begin() // report progress to the user while waiting
		defer s.stall.end()
		chunk, err = l.awaitChunk(ctx, laneRow)
	}
	if err != nil {
		return nil, err
	}
	return chunk.piecesOf(laneRow), nil
}

// NumPieces returns the number of documents or document pieces packed into sample, waiting until it is available.
func (s *Stream) NumPieces(ctx context.Context, sample int) (int, error) {
	pieces, err := s.awaitPieces(ctx, sample)
	return len(pieces), err
}

// TokenCounts returns the numbers of real and padding tokens in a packed sample, waiting until it is available.
func (s *Stream) TokenCounts(ctx context.Context, sample int) (tokens, padding int, err error) {
	pieces, err := s.awaitPieces(ctx, sample)
	for _, p := range pieces {
		tokens += p.length
	}
	return tokens, s.packing.Length - tokens, err
}

// Bytes returns sample in the serialized form produced by an out-of-process transform; see [Stream.Opaque]. The caller
// must not modify the result.
func (s *Stream) Bytes(ctx context.Context, sample int) ([]byte, error) {
	pieces, err := s.awaitPieces(ctx, sample)
	if err != nil {
		return nil, err
	}
	p := pieces[0] // such a stream is not packed, and its first column contains the encoded rows
	return p.output.columns[0].Row(p.row).Data, nil
}

// File returns the name of the file that contains a sample, for error messages. If the file is unknown (see
// [Stream.Origin]), it returns the name of the stream.
func (s *Stream) File(sample int) string {
	if o, ok := s.originOf(sample); ok {
		file, _ := s.locateRow(o)
		return file
	}
	return s.name
}

// Origin describes the file and row from which sample was read. Unlike the sample index, the description is the same in
// every pass over the files. It returns "" if the stream is transformed or packed, or if the sample is not in memory.
func (s *Stream) Origin(sample int) string {
	if o, ok := s.originOf(sample); ok {
		return s.rowName(o)
	}
	return ""
}

// originOf returns the file and row that a sample was read from. It returns false if they are unknown.
func (s *Stream) originOf(sample int) (rowOrigin, bool) {
	l, laneRow, err := s.locateSample(sample)
	if err != nil || s.Transform != nil || s.packing != nil {
		return rowOrigin{}, false
	}
	chunk := l.bufferedChunk(laneRow)
	if chunk == nil {
		return rowOrigin{}, false
	}
	p := chunk.piecesOf(laneRow)[0]
	return p.output.origins[p.row], true
}

// Read copies the samples of step into a new heap-allocated batch.
//
// For a packed stream, the batch has one row per document piece, which the caller concatenates. step.Samples must
// list each sample [Stream.NumPieces] times: if sample 7 has three pieces and sample 8 has one, it is [7, 7, 7, 8].
//
// Columns listed in Packing.Keep may be large, so they are left empty in the batch. The returned [Pieces] has their
// values.
func (s *Stream) Read(ctx context.Context, step batch.Step) (*batch.Batch, Pieces, error) {
	pieces := make([]documentPiece, 0, len(step.Samples))
	for len(pieces) < len(step.Samples) {
		batchRow := len(pieces) // for the samples 7, 7, 7, 8, this is 0 and then 3
		sample := step.Samples[batchRow]
		samplePieces, err := s.awaitPieces(ctx, sample)
		if err != nil {
			return nil, nil, err
		}
		pieces = append(pieces, samplePieces...)
	}
	b, err := s.newBatch(step, pieces)
	if err != nil {
		return nil, nil, err
	}
	s.copyColumns(b, pieces)
	if !s.Packed() {
		copyNulls(b, pieces)
	}
	return b, pieces, nil
}

// Pieces provides what a batch of a packed stream does not contain. It has one element for each row of the batch.
type Pieces []documentPiece

// Kept returns the raw bytes of a per-document column (Packing.Keep) for one batch row without copying them, and the
// number of items, such as images, that they contain.
func (pieces Pieces) Kept(column, batchRow int) (values []byte, n int) {
	return pieces[batchRow].documentValue(column)
}

// Spans returns the spans of the tokens in one batch row, or nil if they are a plain sequence.
func (pieces Pieces) Spans(batchRow int) []document.Span {
	p := pieces[batchRow]
	if p.output.spans == nil {
		return nil
	}
	return document.Clip(p.output.spans[p.row], p.offset, p.offset+p.length)
}

// newBatch allocates a batch for step that is sized to hold one row for each element of pieces.
func (s *Stream) newBatch(step batch.Step, pieces []documentPiece) (*batch.Batch, error) {
	fields := make([]batch.Field, len(s.columns))
	var raggedItems []int // the total number of items in each ragged column
	for i := range fields {
		fields[i] = s.batchField(pieces, i)
		if fields[i].Ragged() {
			raggedItems = append(raggedItems, s.countItems(pieces, i))
		}
	}
	layout, err := batch.NewLayout(fields, len(pieces), raggedItems...)
	if err != nil {
		return nil, err
	}
	return batch.New(step, layout, nil)
}

// batchField returns the name, type and shape that column i has in a batch built from the given document pieces.
func (s *Stream) batchField(pieces []documentPiece, i int) batch.Field {
	field := pieces[0].output.columns[i].Field
	if !s.Packed() {
		return field
	}
	if s.isKeptColumn(i) {
		// The first piece may have no value here, so use the type that the stream has learned from all documents so
		// far.
		learned, _ := s.KeptField(field.Name)
		return learned
	}
	// A per-token column always gets the stream's declared shape, which is ragged. It keeps the pieces' type if they
	// all agree. If they differ, as with int32 and int64 tokens, it gets the declared type, which is wide enough.
	declared := s.columns[i]
	field.Shape = declared.Shape
	for _, p := range pieces {
		if p.output.columns[i].Type != field.Type {
			field.Type = declared.Type
			break
		}
	}
	return field
}

// copyColumns copies the data of pieces into b, one piece per row. Columns listed in Packing.Keep are left empty.
func (s *Stream) copyColumns(b *batch.Batch, pieces []documentPiece) {
	for i := range s.columns {
		column := b.Layout.At(b.Slab, i) // a view of the batch's buffer
		if s.isKeptColumn(i) {
			clear(column.Offsets)
		} else {
			s.copyColumn(column, pieces, i)
		}
	}
}

// copyNulls copies the null flags of pieces to the corresponding rows of b.
func copyNulls(b *batch.Batch, pieces []documentPiece) {
	for batchRow, p := range pieces {
		for column, nulls := range p.output.nulls {
			b.SetNull(column, batchRow, nulls[p.row])
		}
	}
}

// itemRange returns the offset and length of p's elements, such as tokens, within column i of the transform's output.
func (s *Stream) itemRange(p documentPiece, i int) (first, n int) {
	first, n = rowItemRange(&p.output.columns[i], p.row) // the range of the whole document
	hasValues := n > 0                                   // false if the document omits an optional column
	if s.Packed() && hasValues {
		return first + p.offset, p.length
	}
	return first, n
}

// countItems returns the total number of elements, such as tokens, in column i of pieces. It returns 0 for per-document
// columns, which are not copied into the batch.
func (s *Stream) countItems(pieces []documentPiece, i int) (sum int) {
	if s.isKeptColumn(i) {
		return 0
	}
	for _, p := range pieces {
		_, n := s.itemRange(p, i)
		sum += n
	}
	return sum
}

// copyColumn copies column i of each of pieces into consecutive rows of dst, widening integers if necessary.
func (s *Stream) copyColumn(dst batch.Column, pieces []documentPiece, i int) {
	if dst.Ragged() {
		dst.Offsets[0] = 0
	}
	unfilled := dst.Data
	valuesPerItem := dst.Item().Values()
	for batchRow, p := range pieces {
		src := &p.output.columns[i]
		first, n := s.itemRange(p, i)
		itemBytes := valuesPerItem * src.Type.Size()
		data := src.Data[first*itemBytes:][:n*itemBytes]
		if src.Type != dst.Type { // widen the integers to int64
			narrow := batch.Column{Field: batch.Field{Type: src.Type}, Data: data}
			data = batch.Values("", batch.Append[int64](nil, narrow)).Data
		}
		if dst.Offsets != nil {
			dst.Offsets[batchRow+1] = dst.Offsets[batchRow] + int32(n)
		}
		copied := copy(unfilled, data)
		unfilled = unfilled[copied:]
	}
}

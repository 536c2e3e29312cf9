package view

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
)

// This file reads the documents of packed rows, and divides the rows into segments. A segment is all or part of a
// document, or the padding at the end of a row. For example, a row of 8 tokens with documents of 3 and 4 tokens has
// segments of length 3, 4 and 1. A document with padding or with several sequences has a segment for each of its spans
// (see package document), and the space of its padding goes to the end of the row.
//
// The documents are read by a rowGatherer, called g. Each call to g.add requests a document, and appends a reference to
// it to g.refs. g.read then reads all of them, as one batch per table.

// segment is a contiguous range of tokens in a packed sequence. It holds either padding or all or part of one document.
type segment struct {
	*rowRef             // locates the document among the gathered rows; nil for padding
	offset         int  // the index of the segment's first token within the document
	length         int  // the number of tokens in the segment
	documentLength int  // the number of tokens in the whole document
	continues      bool // whether the segment belongs to the same sequence as the previous one: see document.Span
}

// isPadding reports whether s is the padding at the end of a packed row rather than part of a document.
func (s segment) isPadding() bool { return s.rowRef == nil }

// readSegments reads the documents for a packed batch into g. It returns the layout of the batch as a list of token
// ranges, each of which is either part of a document or padding.
func (p *packer) readSegments(ctx context.Context, step batch.Step, g *rowGatherer) ([]segment, error) {
	pieces, err := p.queueDocuments(ctx, step.Samples, g)
	if err != nil {
		return nil, err
	}
	if err := g.read(ctx, step); err != nil {
		return nil, err
	}
	if usesKeep := len(p.keptNames) > 0 || p.keepsPositions; usesKeep { // Packing.Keep is set
		if err := g.checkDocumentNulls(); err != nil {
			return nil, err
		}
	}
	tokens := g.column(idsColumn) // the tokens of the documents, indexed by table
	if err := g.checkLengths(tokens, pieces.expectedLengths); err != nil {
		return nil, err
	}
	return p.buildSegments(g, tokens, pieces)
}

// pieceList lists the pieces (documents or parts of documents) that make up a batch of packed rows, in the order in
// which their documents were queued for reading.
type pieceList struct {
	offsets         []int            // each piece's starting token within its document
	rowEnds         []int            // cumulative number of pieces at the end of each row
	expectedLengths []expectedLength // used to detect changed documents in custom datasets
}

// expectedLength records a document's token count at the time the dataset was packed, so that a later change can be
// detected. piece is an index into the batch's list of document pieces.
type expectedLength struct{ piece, tokens int }

// queueDocuments looks up the documents that make up the given packed samples and queues them in g for reading. It
// returns the token offset at which each document is used, grouped by sample.
func (p *packer) queueDocuments(ctx context.Context, samples []int, g *rowGatherer) (pieceList, error) {
	list := pieceList{offsets: make([]int, 0, cap(g.refs)), rowEnds: make([]int, len(samples))}
	for k, sample := range samples {
		packedSet, packedRow := p.set.resolveSample(sample)
		documents, pieces, err := packedSet.packedRowPieces(ctx, packedRow)
		if err != nil {
			return pieceList{}, err
		}
		for _, piece := range pieces {
			if mayChange := documents.plannedLength != nil; mayChange {
				tokens := int(documents.plannedLength(piece.Document))
				list.expectedLengths = append(list.expectedLengths, expectedLength{piece: len(g.refs), tokens: tokens})
			}
			g.add(documents, piece.Document, sample)
			list.offsets = append(list.offsets, piece.Offset)
		}
		list.rowEnds[k] = len(list.offsets)
	}
	return list, nil
}

// packedRowPieces returns the dataset that holds the documents of a packed row, and the parts of those documents that
// make up the row.
func (s *Set) packedRowPieces(ctx context.Context, row int) (*Set, []groups.Piece, error) {
	if s.hasStreams {
		// A stream's documents have no numbers of their own, so each piece carries the number of its packed row. For
		// example, a request for the rows [7, 7, 7] returns the 3 pieces of packed row 7.
		n, err := s.table.stream.NumPieces(ctx, row)
		return s, slices.Repeat([]groups.Piece{{Document: row}}, n), err
	}
	pieces, err := s.plan.Group(ctx, row)
	return s.child, pieces, err
}

// checkDocumentNulls returns an error if a document contains a null that would silently be read as zero. Tables
// normally reject such nulls themselves, but that check is disabled when Packing.Keep is set, because the columns it
// lists may be null.
func (g *rowGatherer) checkDocumentNulls() error {
	for _, ref := range g.refs {
		t := g.tables[ref.table]
		if len(t.keepColumns) == 0 {
			continue
		}
		for name, nulls := range g.batches[ref.table].Nulls {
			if nulls[ref.row].Row && slices.Contains(t.inspectedColumns(), name) {
				continue
			}
			if err := keep.CheckNull(name, nulls[ref.row], t.keepColumns, t.opts); err != nil {
				return g.errorAt(&ref, "%v", err)
			}
		}
	}
	return nil
}

// checkLengths returns an error if a document's token count has changed since the dataset was packed. tokens holds the
// token column read from each table.
func (g *rowGatherer) checkLengths(tokens []listColumn, expectedLengths []expectedLength) error {
	for _, expected := range expectedLengths {
		ref := &g.refs[expected.piece]
		if _, actual := tokens[ref.table].row(ref.row); actual != expected.tokens {
			return g.errorAt(ref, "the row length has changed from %d to %d since the dataset was packed; "+
				"keep row lengths constant, or reopen the dataset", expected.tokens, actual)
		}
	}
	return nil
}

// buildSegments computes the range of tokens that each document in pieces contributes to its packed row. A range
// extends to the end of the document or of the row, whichever comes first. Any space left in a row becomes padding.
func (p *packer) buildSegments(g *rowGatherer, tokens []listColumn, pieces pieceList) ([]segment, error) {
	spans, err := g.findSpans()
	if err != nil {
		return nil, err
	}
	segments := make([]segment, 0, len(pieces.offsets)+len(pieces.rowEnds))
	rowStart := 0
	for _, rowEnd := range pieces.rowEnds {
		free := p.set.packing.Length // the tokens that still fit in this row, according to the plan
		padding := free              // the tokens of this row that no segment covers yet
		for piece := rowStart; piece < rowEnd; piece++ {
			ref, offset := &g.refs[piece], pieces.offsets[piece]
			_, documentLength := tokens[ref.table].row(ref.row)
			length := min(free, documentLength-offset)
			if length <= 0 { // every piece had at least one token when the row was planned
				return nil, g.errorAt(ref, "the row length has changed since the dataset was packed; reopen the dataset")
			}
			free -= length
			var pieceSpans []document.Span
			if g.pieces[ref.table] != nil {
				pieceSpans = g.pieces[ref.table].Spans(ref.row)
			} else if spans[ref.table] != nil {
				pieceSpans = document.Clip(spans[ref.table][ref.row], offset, offset+length)
			}
			if isPlain := pieceSpans == nil; isPlain {
				segments = append(segments, segment{rowRef: ref, offset: offset, length: length, documentLength: documentLength})
				padding -= length
			}
			for _, span := range pieceSpans {
				segments = append(segments, segment{
					rowRef: ref, offset: offset + span.Start, length: span.End - span.Start,
					documentLength: documentLength, continues: span.Continues,
				})
				padding -= span.End - span.Start
			}
		}
		if padding > 0 {
			segments = append(segments, segment{length: padding})
		}
		rowStart = rowEnd
	}
	return segments, nil
}

// findSpans inspects the documents that g has read, and returns their spans by table and row. A table's entry is nil if
// its documents are plain sequences, or if it is a stream, which has inspected them already.
func (g *rowGatherer) findSpans() (spans [][][]document.Span, err error) {
	spans = make([][][]document.Span, len(g.tables))
	for i, t := range g.tables {
		needsInspection := len(t.rules.Markers) > 0 || len(t.rules.OtherMasks) > 0
		if t.stream != nil || g.batches[i] == nil || !needsInspection {
			continue
		}
		if spans[i], err = t.findSpans(stream.ColumnsOf(g.batches[i]), t.rowNamer(g.rows[i])); err != nil {
			return nil, err
		}
	}
	return spans, nil
}

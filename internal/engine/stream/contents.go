package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file works out which input rows are behind the pending output of a stream, meaning the output that training has
// not received yet. A checkpoint lists those input rows, so that the run can resume with a different transform.
//
// Input rows are shuffled within a window, and are identified by their position in the shuffled window. The transform
// turns them into documents. Packing may cut a document into several pieces; otherwise it is a single piece. The pieces
// form the output rows, which are produced in chunks.
//
// Most input rows yield one piece, so they are either delivered or pending. A row that yields several pieces may be
// partly delivered, so its pieces are tracked one by one. For example, row A yields a short document, and row B yields
// one that packing cuts in two. A is described by its position alone. B becomes a trackedInput with two inputParts.

// chunkContents maps a chunk's output rows back to its input rows, so that a checkpoint can list the inputs that
// training has not consumed. It holds no column data and is small enough to keep after the chunk is evicted. It is
// guarded by lane.mu.
type chunkContents struct {
	rowLayout               // records which pieces each output row has
	windows   []chunkWindow // the shuffle windows that the input rows come from
	sources   []pieceSource // one for each piece of the chunk
	inputs    []trackedInput
	parts     []inputPart // the pieces of all tracked inputs

	cachedVariants []*bookmark.PendingInputs // caches the latest result of PendingVariants
}

// pieceSource identifies the input row that produced a document piece. It is kept to 8 bytes because every buffered
// piece has one.
//
// Normally, window identifies a shuffle window and index is the row's position in it. If the row's output consists of
// several pieces, or the row is unknown, window is noWindow and index refers to chunkContents.parts.
type pieceSource struct{ window, index int32 }

const noWindow = -1

// isWholeRow reports whether source refers to the entire output of one input row.
func (source pieceSource) isWholeRow() bool { return source.window != noWindow }

// trackedInput describes an input row that produces several documents or pieces, so a checkpoint may be taken when
// only some have been delivered. If outputs cannot be traced to individual rows, one trackedInput covers a whole input
// batch.
type trackedInput struct {
	description        bookmark.PartialInput // the rows' positions and the hashes of their documents
	window             int                   // an index into chunkContents.windows
	numParts           int                   // the number of documents or pieces it has in this chunk
	wasPartlyDelivered bool                  // whether other parts were delivered before the run resumed
}

// inputPart is one document or document piece from an input row whose output is delivered in several parts.
type inputPart struct {
	input int            // an index into chunkContents.inputs
	piece bookmark.Piece // Length is 0 for a whole document
}

// newChunkContents records which input rows produced each output row of a finished chunk, for use in checkpoints.
func (s *Stream) newChunkContents(chunk *outputChunk) *chunkContents {
	c := &chunkContents{rowLayout: chunk.rowLayout, windows: chunk.windows, sources: make([]pieceSource, len(chunk.pieces))}
	indexOf := map[inputRef]int{} // the index of each input in c.inputs
	for i, p := range chunk.pieces {
		// p.output is the output of the transform call that returned the piece's document. p.row is that document's
		// index into p.output, rather than the number of an input row or of an output row of the chunk.
		input := s.traceInput(p)
		isWholeDocument := s.packing == nil || !p.isPartial()
		if isWholeDocument && input.hasOneDocument() { // the usual case
			position := p.output.origins[input.index].position
			c.sources[i] = pieceSource{window: int32(p.output.windowIndex), index: int32(position)}
			continue
		}
		// Track the input, unless an earlier piece has done so, and add this piece as one of its parts.
		index, ok := indexOf[input]
		if !ok {
			index = len(c.inputs)
			indexOf[input] = index
			c.inputs = append(c.inputs, trackedInput{
				description:        s.checkpointEntry(input, p.row),
				window:             p.output.windowIndex,
				wasPartlyDelivered: p.output.wasPartlyDelivered,
			})
		}
		c.inputs[index].numParts++
		part := inputPart{input: index, piece: bookmark.Piece{Document: input.documentIndex(p.row)}}
		if !isWholeDocument {
			part.piece.Offset, part.piece.Length = p.offset, p.length
		}
		c.sources[i] = pieceSource{window: noWindow, index: int32(len(c.parts))}
		c.parts = append(c.parts, part)
	}
	return c
}

// NumPieces returns the number of documents and document pieces in the chunk. It implements [bookmark.Contents].
func (c *chunkContents) NumPieces() int { return len(c.sources) }

// PendingVariants lists the input rows that produced the undelivered output rows pendingRows. It returns several
// versions in increasing detail, so that the caller can limit the size of a checkpoint. It implements
// [bookmark.Contents].
func (c *chunkContents) PendingVariants(pendingRows bookmark.IntSet) []*bookmark.PendingInputs {
	isCached := c.cachedVariants != nil && slices.Equal(c.cachedVariants[0].OutputRows, pendingRows)
	if !isCached {
		c.cachedVariants = c.findPendingInputs(pendingRows).DetailLevels()
	}
	return c.cachedVariants
}

// findPendingInputs lists the input rows that must be read again to reproduce the undelivered output rows pendingRows.
// For an input row whose output was partly delivered, it also lists the remaining documents and pieces.
func (c *chunkContents) findPendingInputs(pendingRows bookmark.IntSet) *bookmark.PendingInputs {
	inputs := bookmark.PendingInputs{OutputRows: pendingRows}
	isPending := c.pendingPieceMask(pendingRows)
	begun := make([][]int, len(c.windows))                     // for each window, the positions of the rows with any delivered output
	partial := make([][]bookmark.PartialInput, len(c.windows)) // for each window, the partly delivered inputs

	// First handle the input rows that yield one piece.
	for i, source := range c.sources {
		if !source.isWholeRow() {
			continue
		}
		if isPending[i] {
			inputs.Documents++
		} else {
			begun[source.window] = append(begun[source.window], int(source.index))
		}
	}
	// Then handle the tracked inputs.
	for i, pending := range c.pendingOutputByInput(isPending) {
		input := c.inputs[i]
		numPendingParts := pending.Size()
		nothingDelivered := numPendingParts == input.numParts && !input.wasPartlyDelivered
		if nothingDelivered { // its rows can simply be read again, like any other pending row
			inputs.Documents += pending.NumPendingDocuments()
			continue
		}
		// Some or all of the input's output was delivered.
		begun[input.window] = slices.AppendSeq(begun[input.window], input.description.Positions.All())
		if numPendingParts > 0 {
			partial[input.window] = append(partial[input.window], pending)
		}
	}

	// List the undelivered input rows of each window. If all output was delivered, the chunk needs no rereading.
	if len(pendingRows) > 0 {
		for i, w := range c.windows {
			// w.transformed contains all positions that the chunk passed to the transform. So the rows that the
			// transform has dropped count as undelivered, and a new transform gets them again.
			undelivered := w.transformed.Difference(bookmark.SetOf(begun[i]))
			selection := bookmark.Selection{Spans: w.spans, WholeRows: undelivered, Partial: partial[i]}
			inputs.Windows = bookmark.AppendSelection(inputs.Windows, selection)
		}
	}
	// The chunk may end in the middle of its last window.
	last := c.windows[len(c.windows)-1]
	inputs.RestOfWindow = bookmark.AppendSelection(nil, bookmark.Selection{Spans: last.spans, WholeRows: last.remaining})
	return inputs.Encode()
}

// pendingPieceMask returns one flag for each document piece in the chunk. A flag is true if the piece is part of one of
// pendingRows, the output rows that training has not yet received.
func (c *chunkContents) pendingPieceMask(pendingRows bookmark.IntSet) []bool {
	isPending := make([]bool, len(c.sources))
	for row := range pendingRows.All() {
		first, end := c.pieceRange(row)
		for i := first; i < end; i++ {
			isPending[i] = true
		}
	}
	return isPending
}

// pendingOutputByInput returns, for each of c.inputs, the document pieces made from it that training has not yet
// received. isPending flags those pieces among all pieces of the chunk.
func (c *chunkContents) pendingOutputByInput(isPending []bool) []bookmark.PartialInput {
	wholeDocuments := make([][]int, len(c.inputs))
	pieces := make([][]bookmark.Piece, len(c.inputs))
	for i, source := range c.sources {
		if source.isWholeRow() || !isPending[i] {
			continue
		}
		part := c.parts[source.index]
		if part.piece.Length == 0 {
			wholeDocuments[part.input] = append(wholeDocuments[part.input], part.piece.Document)
		} else {
			pieces[part.input] = append(pieces[part.input], part.piece)
		}
	}
	pending := make([]bookmark.PartialInput, len(c.inputs))
	for i, input := range c.inputs {
		pending[i] = input.description
		pending[i].WholeDocuments = bookmark.SetOf(wholeDocuments[i])
		pending[i].Pieces = pieces[i]
	}
	return pending
}

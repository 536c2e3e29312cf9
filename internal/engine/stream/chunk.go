package stream

import (
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file defines an output chunk: consecutive output rows of a lane (one of a stream's parallel readers) that are
// produced, buffered and evicted together.
//
// A lane loads and shuffles its input rows one window at a time, and passes them to the user's transform, which
// returns documents. Without packing, each document is an output row. With packing, an output row consists of
// several pieces, each a document or a part of one.

// outputChunk holds consecutive output rows of a stream that are produced, buffered and evicted together. It is
// immutable once published to consumers.
type outputChunk struct {
	pieces []documentPiece // the pieces of all output rows, in order
	rowLayout

	bookmark.Position                  // where in the files the chunk's input begins
	windows           []chunkWindow    // the windows that its input rows come from; usually one
	windowEnd         bookmark.FileRow // the input row after the last of those windows
	file              string           // the file in which the first window begins, for messages
	inputRows         int
	inputBytes        int64 // the decoded size of the input rows
	hash              int   // a checksum of the output, for detecting changes on resume

	earlierDrops bookmark.DropCounts // the documents that the lane dropped before this chunk
	skipped      int                 // the documents that this chunk skips, after a resume with a changed transform

	// The following fields are used only if the stream is packed.
	tokens          int
	tooLong         int                               // the documents that were dropped for their length
	outputBytes     int                               // the size of the transform's output
	firstWindowRows int                               // the number of rows in the first window, used or not
	permutation     func(n int, purpose string) []int // returns a permutation that is seeded by the first window
}

// documentPiece refers to a document returned by the user's transform. With sequence packing, it may cover only a range
// of the document's tokens.
type documentPiece struct {
	output         *transformOutput // the output of the transform call that returned the document
	row            int              // the document's row in output
	offset, length int              // the range of tokens; both 0 without packing
}

// documentLength returns the number of tokens in the whole document to which p belongs.
func (p documentPiece) documentLength() int {
	_, n := rowItemRange(&p.output.columns[0], p.row)
	return n
}

// isPartial reports whether p covers only some of its document's tokens. It is meaningful only for packed streams.
func (p documentPiece) isPartial() bool { return p.length < p.documentLength() }

// rowLayout records which documents or pieces of documents make up each row in a chunk of output.
type rowLayout struct {
	firstRow       int             // the number of the chunk's first row
	skippedNumbers bookmark.IntSet // row numbers to skip because they were delivered before a resume
	rowEnds        []int           // the index of the piece after each packed row; nil if each piece is a row
}

// pieceRange returns the index range [first, end) of the document pieces that make up the given output row. If that
// row number was skipped, it returns the range of the next row.
func (layout *rowLayout) pieceRange(row int) (first, end int) {
	numSkipped := layout.skippedNumbers.Clip(0, row).Size()
	i := row - layout.firstRow - numSkipped // the index of the row within the chunk
	switch {
	case layout.rowEnds == nil:
		return i, i + 1
	case i == 0:
		return 0, layout.rowEnds[0]
	}
	return layout.rowEnds[i-1], layout.rowEnds[i]
}

// chunkWindow records which rows of a shuffle window went into a chunk of output. Rows are identified by their
// positions in the shuffled order.
type chunkWindow struct {
	spans       []storage.Span  // the window's rows in each file
	transformed bookmark.IntSet // the positions that this chunk has transformed
	remaining   bookmark.IntSet // the positions that are left for later chunks
}

// rows returns the number of output rows in the chunk.
func (chunk *outputChunk) rows() int {
	if chunk.rowEnds != nil {
		return len(chunk.rowEnds)
	}
	return len(chunk.pieces)
}

// end returns the index just past the chunk's last row.
func (chunk *outputChunk) end() int {
	return chunk.firstRow + chunk.rows() + chunk.skippedNumbers.Size()
}

// piecesOf returns the documents or pieces that make up row. Without packing, there is exactly one.
func (chunk *outputChunk) piecesOf(row int) []documentPiece {
	first, end := chunk.pieceRange(row)
	return chunk.pieces[first:end]
}

// dropCounts returns how many documents were dropped while producing the chunk, by cause.
func (chunk *outputChunk) dropCounts() bookmark.DropCounts {
	return bookmark.DropCounts{Skipped: chunk.skipped, TooLong: chunk.tooLong}
}

// numberRows assigns consecutive indexes to the chunk's rows, starting at firstRow and skipping those in
// usedRowNumbers. For example, if 7 is used, three rows starting at 6 get 6, 8 and 9.
//
// usedRowNumbers is normally empty. It is needed when a run that consumed rows out of order resumes with different
// files or settings.
func (chunk *outputChunk) numberRows(firstRow int, usedRowNumbers bookmark.IntSet) {
	chunk.firstRow = firstRow
	if len(usedRowNumbers) == 0 || chunk.rows() == 0 {
		return
	}
	freeNumbers := usedRowNumbers.Gaps(firstRow, bookmark.NoLimit)
	assigned := freeNumbers.Slice(0, chunk.rows()) // a list of ranges: [6, 7) and [8, 10) in the example
	end := assigned[len(assigned)-1].End
	chunk.skippedNumbers = usedRowNumbers.Clip(firstRow, end)
}

// extend appends the documents of next to chunk and combines their statistics. Neither may be packed yet, and next must
// come from a single shuffle window.
func (chunk *outputChunk) extend(next *outputChunk) {
	window := next.windows[0]
	if isSameWindow := chunk.windowEnd == next.windowEnd; isSameWindow {
		// next continues in chunk's last window. Keep next's remaining positions and combine the transformed ones.
		last := len(chunk.windows) - 1
		window.transformed = window.transformed.Union(chunk.windows[last].transformed)
		chunk.windows[last] = window
	} else {
		chunk.windows = append(chunk.windows, window)
	}
	for _, p := range next.pieces { // their window is now the last one of chunk
		p.output.windowIndex = len(chunk.windows) - 1
	}
	chunk.pieces = append(chunk.pieces, next.pieces...)
	chunk.windowEnd = next.windowEnd
	chunk.inputRows += next.inputRows
	chunk.inputBytes += next.inputBytes
	chunk.skipped += next.skipped
	chunk.tokens += next.tokens
	chunk.tooLong += next.tooLong
	chunk.outputBytes += next.outputBytes
	chunk.hash = combineHashes(chunk.hash, next.hash)
}

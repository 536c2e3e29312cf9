package stream

import (
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/shards"
)

// This file defines a section: consecutive output rows of a lane (one of a stream's parallel readers) that are
// produced, buffered and evicted together.
//
// A lane loads and shuffles its input rows one window at a time, and passes them to the user's transform, which
// returns documents. Without packing, each document is an output row. With packing, an output row consists of
// several pieces, each a document or a part of one.

// outputChunk holds the output for some input rows. It is immutable once it is added to the lane.
type outputChunk struct {
	pieces []documentPiece // the pieces of all output rows, in order
	rowLayout

	bookmark.Position                  // where in the files the section's input begins
	windows           []chunkWindow    // the windows that its input rows come from; usually one
	windowEnd         bookmark.FileRow // the input row after the last of those windows
	file              string           // the file in which the first window begins, for messages
	inputRows         int
	inputBytes        int64 // the decoded size of the input rows
	hash              int   // see Stream.hash

	earlierDrops bookmark.Losses // the documents that the lane dropped before this section
	skipped      int             // the documents that this section skips, after a resume with a changed transform

	// The following fields are used only if the stream is packed.
	tokens          int
	tooLong         int                               // the documents that were dropped for their length
	outputBytes     int                               // the size of the transform's output
	firstWindowRows int                               // the number of rows in the first window, used or not
	permutation     func(n int, purpose string) []int // returns a permutation that is seeded by the first window
}

// documentPiece is a document, or the range of its tokens that lies in one packed row.
type documentPiece struct {
	output         *transformOutput // the output of the transform call that returned the document
	row            int              // the document's row in result
	offset, length int              // the range of tokens; both 0 without packing
}

// documentLength returns the number of tokens in the piece's whole document.
func (p documentPiece) documentLength() int {
	_, n := rowItemRange(&p.output.columns[0], p.row)
	return n
}

// isPartial reports whether a piece of a packed row has only some tokens of its document.
func (p documentPiece) isPartial() bool { return p.length < p.documentLength() }

// rowLayout maps the numbers of a section's output rows to its pieces.
type rowLayout struct {
	firstRow       int             // the number of the section's first row in the lane
	skippedNumbers bookmark.IntSet // row numbers that the section skips: see numberRows
	rowEnds        []int           // the index of the piece after each packed row; nil if each piece is a row
}

// pieceRange returns the indexes of the pieces that make up a row, from first to end-1. For a skipped number, it
// returns those of the next row.
func (layout *rowLayout) pieceRange(row int) (first, end int) {
	numSkipped := layout.skippedNumbers.Within(0, row).Size()
	i := row - layout.firstRow - numSkipped // the index of the row within the section
	switch {
	case layout.rowEnds == nil:
		return i, i + 1
	case i == 0:
		return 0, layout.rowEnds[0]
	}
	return layout.rowEnds[i-1], layout.rowEnds[i]
}

// sectionWindow says which rows of a window a section has used. It identifies them by their positions, which are
// their indexes in the shuffled window.
type chunkWindow struct {
	spans       []shards.Span   // the window's rows in each file
	transformed bookmark.IntSet // the positions that this section has transformed
	remaining   bookmark.IntSet // the positions that are left for later sections
}

// rows returns the number of the section's output rows.
func (chunk *outputChunk) rows() int {
	if chunk.rowEnds != nil {
		return len(chunk.rowEnds)
	}
	return len(chunk.pieces)
}

// end returns the row number that follows the section.
func (chunk *outputChunk) end() int {
	return chunk.firstRow + chunk.rows() + chunk.skippedNumbers.Size()
}

// piecesOf returns the pieces of a row. Without packing, there is one.
func (chunk *outputChunk) piecesOf(row int) []documentPiece {
	first, end := chunk.pieceRange(row)
	return chunk.pieces[first:end]
}

// dropCounts returns the counts of the documents that this section has dropped.
func (chunk *outputChunk) dropCounts() bookmark.Losses {
	return bookmark.Losses{LeftOut: chunk.skipped, TooLong: chunk.tooLong}
}

// numberRows numbers the section's rows from firstRow on, skipping usedRowNumbers.
//
// usedRowNumbers is empty unless the run has resumed with a changed stream. It then has the numbers of the rows that the
// earlier run delivered out of order. For example, if 7 and 10 are used, 3 rows from 6 on get the numbers 6, 8 and 9.
// Skipping 10 is left to the next section.
func (chunk *outputChunk) numberRows(firstRow int, usedRowNumbers bookmark.IntSet) {
	chunk.firstRow = firstRow
	if len(usedRowNumbers) == 0 || chunk.rows() == 0 {
		return
	}
	freeNumbers := usedRowNumbers.Gaps(firstRow, bookmark.NoLimit)
	assigned := freeNumbers.Slice(0, chunk.rows()) // a list of ranges: [6, 7) and [8, 10) in the example
	end := assigned[len(assigned)-1].End
	chunk.skippedNumbers = usedRowNumbers.Within(firstRow, end)
}

// extend merges the following section into sec. Neither is packed yet, and next has a single window.
func (chunk *outputChunk) extend(next *outputChunk) {
	window := next.windows[0]
	if isSameWindow := chunk.windowEnd == next.windowEnd; isSameWindow {
		// next continues in sec's last window. Keep next's remaining positions, and combine the taken ones.
		last := len(chunk.windows) - 1
		window.transformed = window.transformed.Union(chunk.windows[last].transformed)
		chunk.windows[last] = window
	} else {
		chunk.windows = append(chunk.windows, window)
	}
	for _, p := range next.pieces { // their window is now the last one of sec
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

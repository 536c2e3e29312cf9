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

// section holds the output for some input rows. It is immutable once it is added to the lane.
type section struct {
	pieces []piece // the pieces of all output rows, in order
	rowLayout

	bookmark.Position                  // where in the files the section's input begins
	windows           []sectionWindow  // the windows that its input rows come from; usually one
	windowEnd         bookmark.FileRow // the input row after the last of those windows
	file              string           // the file in which the first window begins, for messages
	inputRows         int
	inputBytes        int64 // the decoded size of the input rows
	hash              int   // see Stream.hash

	earlierLosses bookmark.Losses // the documents that the lane dropped before this section
	leftOut       int             // the documents that this section skips, after a resume with a changed transform

	// The following fields are used only if the stream is packed.
	tokens          int
	tooLong         int                               // the documents that were dropped for their length
	outputBytes     int                               // the size of the transform's output
	firstWindowRows int                               // the number of rows in the first window, used or not
	shuffle         func(n int, purpose string) []int // returns a permutation that is seeded by the first window
}

// piece is a document, or the range of its tokens that lies in one packed row.
type piece struct {
	result         *result // the output of the transform call that returned the document
	row            int     // the document's row in result
	offset, length int     // the range of tokens; both 0 without packing
}

// documentLength returns the number of tokens in the piece's whole document.
func (p piece) documentLength() int {
	_, n := itemsOf(&p.result.columns[0], p.row)
	return n
}

// isPart reports whether a piece of a packed row has only some tokens of its document.
func (p piece) isPart() bool { return p.length < p.documentLength() }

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
type sectionWindow struct {
	spans     []shards.Span   // the window's rows in each file
	taken     bookmark.IntSet // the positions that this section has transformed
	remaining bookmark.IntSet // the positions that are left for later sections
}

// rows returns the number of the section's output rows.
func (sec *section) rows() int {
	if sec.rowEnds != nil {
		return len(sec.rowEnds)
	}
	return len(sec.pieces)
}

// end returns the row number that follows the section.
func (sec *section) end() int { return sec.firstRow + sec.rows() + sec.skippedNumbers.Size() }

// piecesOf returns the pieces of a row. Without packing, there is one.
func (sec *section) piecesOf(row int) []piece {
	first, end := sec.pieceRange(row)
	return sec.pieces[first:end]
}

// losses returns the counts of the documents that this section has dropped.
func (sec *section) losses() bookmark.Losses {
	return bookmark.Losses{LeftOut: sec.leftOut, TooLong: sec.tooLong}
}

// numberRows numbers the section's rows from firstRow on, skipping usedNumbers.
//
// usedNumbers is empty unless the run has resumed with a changed stream. It then has the numbers of the rows that the
// earlier run delivered out of order. For example, if 7 and 10 are used, 3 rows from 6 on get the numbers 6, 8 and 9.
// Skipping 10 is left to the next section.
func (sec *section) numberRows(firstRow int, usedNumbers bookmark.IntSet) {
	sec.firstRow = firstRow
	if len(usedNumbers) == 0 || sec.rows() == 0 {
		return
	}
	freeNumbers := usedNumbers.Gaps(firstRow, bookmark.NoLimit)
	assigned := freeNumbers.Slice(0, sec.rows()) // a list of ranges: [6, 7) and [8, 10) in the example
	end := assigned[len(assigned)-1].End
	sec.skippedNumbers = usedNumbers.Within(firstRow, end)
}

// extend merges the following section into sec. Neither is packed yet, and next has a single window.
func (sec *section) extend(next *section) {
	window := next.windows[0]
	if isSameWindow := sec.windowEnd == next.windowEnd; isSameWindow {
		// next continues in sec's last window. Keep next's remaining positions, and combine the taken ones.
		last := len(sec.windows) - 1
		window.taken = window.taken.Union(sec.windows[last].taken)
		sec.windows[last] = window
	} else {
		sec.windows = append(sec.windows, window)
	}
	for _, p := range next.pieces { // their window is now the last one of sec
		p.result.windowIndex = len(sec.windows) - 1
	}
	sec.pieces = append(sec.pieces, next.pieces...)
	sec.windowEnd = next.windowEnd
	sec.inputRows += next.inputRows
	sec.inputBytes += next.inputBytes
	sec.leftOut += next.leftOut
	sec.tokens += next.tokens
	sec.tooLong += next.tooLong
	sec.outputBytes += next.outputBytes
	sec.hash = combineHashes(sec.hash, next.hash)
}

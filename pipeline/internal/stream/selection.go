package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards"
)

// selection is what is still to come of one window. It names rows by their positions: see window.rows.
type selection struct {
	spans []shards.Span // of the window. Their File is an index in the files of a pass.

	whole runs // the rows of which nothing has come
	// partial has the rows of whose results only some pieces are to come. If the transform doesn't name
	// its inputs, these are all rows of a call. The pieces come only if the transform makes them again.
	partial runs
	pieces  []pendingPiece
}

// pendingPiece is a document that is still to come, or a range of its tokens.
type pendingPiece struct {
	document       fingerprint
	offset, length int // both are 0 for a whole document
}

func (w selection) isEmpty() bool { return len(w.whole) == 0 && len(w.pieces) == 0 }

func (w selection) start() fileRow { return fileRow{w.spans[0].File, w.spans[0].Row} }

func (w selection) end() fileRow { return endOf(w.spans) }

// endOf returns the stored row after a window.
func endOf(spans []shards.Span) fileRow {
	last := spans[len(spans)-1]
	return fileRow{file: last.File, row: last.Row + last.Rows}
}

// documents returns how many documents the pieces belong to.
func documents(pieces []pendingPiece) int {
	seen := map[fingerprint]bool{}
	for _, p := range pieces {
		seen[p.document] = true
	}
	return len(seen)
}

// appendSelection adds a selection of the last window or a later one, unless it is empty. It may change
// the last element of windows.
func appendSelection(windows []selection, w selection) []selection {
	if w.isEmpty() {
		return windows
	}
	if len(windows) == 0 || windows[len(windows)-1].start() != w.start() {
		return append(windows, w)
	}
	last := &windows[len(windows)-1]
	last.whole = last.whole.union(w.whole)
	last.partial = last.partial.union(w.partial)
	last.pieces = slices.Concat(last.pieces, w.pieces)
	return windows
}

// mostWindowRows is more rows than a window can have.
const mostWindowRows = 1 << 30

func (w *selection) code(c *coder) {
	file, rows := 0, 0
	list(c, &w.spans, func(span *shards.Span) {
		file += c.number(span.File - file)
		set(c, &span.File, file)
		c.fields(&span.Row, &span.Rows)
		rows += span.Rows
		c.check(file < 1<<numberBits && rows <= mostWindowRows)
	})
	c.check(rows > 0)
	c.runs(&w.whole)
	c.runs(&w.partial)
	list(c, &w.pieces, func(p *pendingPiece) {
		set(c, &p.document, fingerprint(c.bits(uint64(p.document), fingerprintBits)))
		if c.fields(&p.length); p.length > 0 {
			c.fields(&p.offset)
		}
	})
}

func codeSelections(c *coder, windows *[]selection) {
	list(c, windows, func(w *selection) { w.code(c) })
}

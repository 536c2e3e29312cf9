package bookmark

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards"
)

// Selection lists the input rows of one shuffle window whose output has not been fully delivered to training.
// It is part of a saved state. A window is a range of rows of the files (stored rows) that are shuffled
// together.
//
// A row is identified by its position, which is its index in the window after shuffling. Rows are transformed
// in that order, so the undelivered positions tend to form ranges, which are compact to store.
type Selection struct {
	Spans []shards.Span // the window's rows in each file; File is an index in the list of files being read

	Whole   Runs   // the positions of the rows with no delivered output
	Partial []Unit // the rows whose output was partly delivered
}

func (w Selection) isEmpty() bool { return len(w.Whole) == 0 && len(w.Partial) == 0 }

// Start returns the first stored row of the window.
func (w Selection) Start() FileRow { return FileRow{w.Spans[0].File, w.Spans[0].Row} }

// End returns the stored row after the window.
func (w Selection) End() FileRow { return EndOf(w.Spans) }

// EndOf returns the stored row after a window.
func EndOf(spans []shards.Span) FileRow {
	last := spans[len(spans)-1]
	return FileRow{File: last.File, Row: last.Row + last.Rows}
}

// partialDocuments returns the number of undelivered documents in w.Partial.
func (w Selection) partialDocuments() (n int) {
	for _, u := range w.Partial {
		n += u.Documents()
	}
	return n
}

// AppendSelection appends w to a list in reading order, unless w is empty. If the last element selects
// from the same window, it merges w into that element in place.
func AppendSelection(windows []Selection, w Selection) []Selection {
	if w.isEmpty() {
		return windows
	}
	if len(windows) == 0 || windows[len(windows)-1].Start() != w.Start() {
		return append(windows, w)
	}
	last := &windows[len(windows)-1]
	last.Whole = last.Whole.Union(w.Whole)
	last.Partial = slices.Concat(last.Partial, w.Partial)
	return windows
}

// maxWindowRows exceeds the size of any real window, so a larger count means that the data is corrupt.
const maxWindowRows = 1 << 30

// code writes or reads the stored form, depending on the direction of c. When writing, c.number stores and
// returns its argument, and set does nothing. When reading, c.number returns the stored number, and set assigns it.
func (w *Selection) code(c *coder) {
	file, rows := 0, 0
	list(c, &w.Spans, func(span *shards.Span) {
		file += c.number(span.File - file) // a file is stored as its distance from the previous one
		set(c, &span.File, file)
		c.fields(&span.Row, &span.Rows)
		rows += span.Rows
		c.check(file < 1<<numberBits && rows <= maxWindowRows)
	})
	c.check(rows > 0)
	c.runs(&w.Whole)
	list(c, &w.Partial, func(u *Unit) { u.code(c) })
}

// codeSelections writes or reads a list of selections.
func codeSelections(c *coder, windows *[]Selection) {
	list(c, windows, func(w *Selection) { w.code(c) })
}

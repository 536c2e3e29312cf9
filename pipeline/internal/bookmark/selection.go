package bookmark

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards"
)

// Selection is what is still to come of one window. It names rows by their positions: see window.rows.
type Selection struct {
	Spans []shards.Span // of the window. Their File is an index in the files of a pass.

	Whole   Runs // the rows of which nothing has come
	Partial []Unit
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

// partialDocuments returns how many documents of the partial rows are still to come.
func (w Selection) partialDocuments() (n int) {
	for _, u := range w.Partial {
		n += u.Documents()
	}
	return n
}

// AppendSelection adds a selection of the last window or a later one, unless it is empty. It may change
// the last element of windows.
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

// mostWindowRows is more rows than a window can have.
const mostWindowRows = 1 << 30

func (w *Selection) code(c *coder) {
	file, rows := 0, 0
	list(c, &w.Spans, func(span *shards.Span) {
		file += c.number(span.File - file)
		set(c, &span.File, file)
		c.fields(&span.Row, &span.Rows)
		rows += span.Rows
		c.check(file < 1<<numberBits && rows <= mostWindowRows)
	})
	c.check(rows > 0)
	c.runs(&w.Whole)
	list(c, &w.Partial, func(u *Unit) { u.code(c) })
}

func codeSelections(c *coder, windows *[]Selection) {
	list(c, windows, func(w *Selection) { w.code(c) })
}

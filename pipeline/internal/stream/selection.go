package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards"
)

// selection is what is still to come of one window. It names rows by their positions: see window.rows.
type selection struct {
	spans []shards.Span // of the window. Their File is an index in the files of a pass.

	whole   runs // the rows of which nothing has come
	partial []unit
}

func (w selection) isEmpty() bool { return len(w.whole) == 0 && len(w.partial) == 0 }

func (w selection) start() fileRow { return fileRow{w.spans[0].File, w.spans[0].Row} }

func (w selection) end() fileRow { return endOf(w.spans) }

// endOf returns the stored row after a window.
func endOf(spans []shards.Span) fileRow {
	last := spans[len(spans)-1]
	return fileRow{file: last.File, row: last.Row + last.Rows}
}

// partialDocuments returns how many documents of the partial rows are still to come.
func (w selection) partialDocuments() (n int) {
	for _, u := range w.partial {
		n += u.documents()
	}
	return n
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
	last.partial = slices.Concat(last.partial, w.partial)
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
	list(c, &w.partial, func(u *unit) { u.code(c) })
}

func codeSelections(c *coder, windows *[]selection) {
	list(c, windows, func(w *selection) { w.code(c) })
}

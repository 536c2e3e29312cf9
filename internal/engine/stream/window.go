package stream

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// shuffleWindow holds consecutive rows of the files that are loaded into one table and shuffled together. The rows that
// come from one file form a span. A row can be identified in three ways:
//
//   - by its file row, which is its number in its file,
//   - by its table row, which is its number in the table,
//   - by its position, which is its index in the shuffled order.
//
// For example, a window has rows 8 and 9 of file a, and row 0 of file b. These are table rows 0, 1 and 2.
// If they are shuffled to 2, 0, 1, the row from b has position 0.
type shuffleWindow struct {
	*storage.Window                   // the table and its spans
	set             *laneSet          // provides the stream's seed
	start           bookmark.Position // where in the files the window begins, and how many shuffled rows to skip

	shuffledRows []int   // the table row at each position
	positions    []int32 // the position of each table row

	// Normally all rows are selected for the transform. If a run resumes with a changed stream (for example, a new
	// transform), only the undelivered rows are (see reselect.go).
	selected bookmark.IntSet         // the positions of the rows whose entire output is needed
	partial  []bookmark.PartialInput // the rows whose output was partly delivered before the resume

	// These slices have one element per span.
	spanFiles []string // the name of the span's file
	spanSeeds []uint64 // the file's seed in this pass over the files; the seeds of its rows derive from it
	spanEnds  []int    // the table row after the span
}

// newWindow shuffles a window of rows that was loaded from files, using a different order in each pass over the data.
// Rows outside partition belong to other readers and are excluded.
//
// It needs only the row ranges in loaded.Spans, so it can also recompute the order of a window that is no longer in
// memory.
func newWindow(set *laneSet, loaded *storage.Window, files []string, pass int, partition bookmark.RowPartition) *shuffleWindow {
	first := loaded.Spans[0]
	w := &shuffleWindow{Window: loaded, set: set, start: bookmark.Position{Pass: pass, File: first.File, Row: first.Row}}
	numRows := 0
	for _, span := range loaded.Spans {
		file := files[span.File]
		numRows += span.Rows
		w.spanEnds = append(w.spanEnds, numRows)
		w.spanFiles = append(w.spanFiles, file)
		w.spanSeeds = append(w.spanSeeds, deriveSeed(set.Seed, "rows", pass, strings.TrimPrefix(file, set.Folder)))
	}
	w.shuffledRows = w.permutation(numRows, "window")
	if !partition.IsAll() {
		w.shuffledRows = slices.DeleteFunc(w.shuffledRows, func(tableRow int) bool {
			randomNumber := int(w.randomState(w.locate(tableRow)) >> 32)
			return !partition.Contains(randomNumber)
		})
	}
	w.positions = make([]int32, numRows)
	for position, tableRow := range w.shuffledRows {
		w.positions[tableRow] = int32(position)
	}
	w.selected = bookmark.RangeSet(0, len(w.shuffledRows))
	return w
}

// rowsAt maps positions in the shuffled order to row indexes in w's table. The result may alias w.shuffledRows.
func (w *shuffleWindow) rowsAt(positions bookmark.IntSet) []int {
	if len(positions) == 1 { // a single range needs no copy
		return w.shuffledRows[positions[0].First:positions[0].End]
	}
	var rows []int
	for position := range positions.All() {
		rows = append(rows, w.shuffledRows[position])
	}
	return rows
}

// permutation returns a permutation of [0, n) determined by the stream's seed, the pass number and the window's
// location in the files. Each purpose string yields an independent permutation.
func (w *shuffleWindow) permutation(n int, purpose string) []int {
	return w.set.permutation(n, purpose, w.spanSeeds[0], w.start.Row)
}

// locate maps a row of the in-memory table back to its file. It returns the file's index in w.Spans and the row number
// within that file.
func (w *shuffleWindow) locate(tableRow int) (span, fileRow int) {
	span, _ = slices.BinarySearch(w.spanEnds, tableRow+1) // the first span that ends after the row
	spanStart := w.spanEnds[span] - w.Spans[span].Rows
	return span, w.Spans[span].Row + tableRow - spanStart
}

// fileRowAt returns the file and row number of the row at the given position in the shuffled order.
func (w *shuffleWindow) fileRowAt(position int) bookmark.FileRow {
	span, fileRow := w.locate(w.shuffledRows[position])
	return bookmark.FileRow{File: w.Spans[span].File, Row: fileRow}
}

// originOf returns the source location, random seed and shuffled position of the given row of w's table.
func (w *shuffleWindow) originOf(tableRow int) rowOrigin {
	span, fileRow := w.locate(tableRow)
	seed := scramble(w.randomState(span, fileRow))
	return rowOrigin{file: w.spanFiles[span], row: fileRow, seed: seed, position: int(w.positions[tableRow])}
}

// randomState returns the SplitMix64 state for row fileRow of the file in w.Spans[span]. The row's seed is derived from
// it, and its top 32 bits decide which reader gets the row when several split a file. Consecutive rows have evenly
// spread states, so such splits are well balanced.
func (w *shuffleWindow) randomState(span, fileRow int) uint64 {
	return w.spanSeeds[span] + uint64(fileRow)*0x9e3779b97f4a7c15
}

// scramble is the output function of SplitMix64.
func scramble(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

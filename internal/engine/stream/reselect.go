package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file restricts a window to the rows that were still undelivered when a run resumed with a changed stream (for
// example, a new transform). A window is a run of rows that are shuffled together. It has one span (range of rows) per
// file.
//
// The checkpoint contains a selection for each window that was being read. A selection identifies rows by their
// positions, which are their indexes in the shuffled window. It lists the entirely undelivered rows (WholeRows), and
// the partly delivered ones (Partial).

// selectUndelivered restricts w to the rows that had not been delivered to training at the time of the checkpoint. The
// saved range lists those rows, and files maps its file indexes to names.
func (w *shuffleWindow) selectUndelivered(saved bookmark.FileRange, files []string) {
	// Usually, one selection has exactly the same rows as w, so its positions apply directly.
	hasSameSpans := func(old bookmark.Selection) bool { return slices.Equal(old.Spans, w.Spans) }
	if i := slices.IndexFunc(saved.Windows, hasSameSpans); i >= 0 {
		w.selected = saved.Windows[i].WholeRows.Clip(0, len(w.shuffledRows))
		w.partial = saved.Windows[i].Partial
		return
	}

	// If a file has changed, the windows may have different boundaries, and thus a different shuffle. Recompute the
	// shuffle of each old window that overlaps w and translate its positions.
	w.selected = nil
	newPositions := w.positionsByFileRow()
	for _, old := range saved.Windows {
		if !w.overlaps(old) {
			continue
		}
		if old.End().File >= len(files) { // the old shuffle cannot be recomputed without all of its files
			continue
		}
		oldWindow := newWindow(w.set, &storage.Window{Spans: old.Spans}, files, saved.Pass, saved.Partition)
		w.selected = w.selected.Union(translatePositions(old.WholeRows, oldWindow, newPositions))
		for _, input := range old.Partial {
			input.Positions = translatePositions(input.Positions, oldWindow, newPositions)
			if len(input.Positions) > 0 {
				w.partial = append(w.partial, input)
			}
		}
	}
}

// overlaps reports whether w shares any input rows with an old shuffle window recorded in a checkpoint.
func (w *shuffleWindow) overlaps(old bookmark.Selection) bool {
	start, end := w.start.WindowStart(), bookmark.EndOf(w.Spans)
	return old.End().Compare(start) > 0 && old.Start().Compare(end) < 0
}

// positionsByFileRow returns a map from each row's file and row number to its index in w's shuffled order.
func (w *shuffleWindow) positionsByFileRow() map[bookmark.FileRow]int {
	positions := make(map[bookmark.FileRow]int, len(w.shuffledRows))
	for position := range w.shuffledRows {
		positions[w.fileRowAt(position)] = position
	}
	return positions
}

// translatePositions converts positions, which are indexes into oldWindow's shuffled order, to the indexes of the same
// rows in a new window, as given by newPositions. Rows that are not in the new window are omitted.
func translatePositions(positions bookmark.IntSet, oldWindow *shuffleWindow, newPositions map[bookmark.FileRow]int) bookmark.IntSet {
	var translated []int
	for position := range positions.Clip(0, len(oldWindow.shuffledRows)).All() {
		if newPosition, ok := newPositions[oldWindow.fileRowAt(position)]; ok {
			translated = append(translated, newPosition)
		}
	}
	return bookmark.SetOf(translated)
}

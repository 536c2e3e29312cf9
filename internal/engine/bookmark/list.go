package bookmark

import (
	"cmp"
	"slices"
)

// List holds the bookmarks (saved read positions) of one of a stream's parallel readers, sorted by FirstRow. Each
// bookmark locates the output rows [FirstRow, End()) in the files. A lane that restarts because the stream has
// changed begins a new list.
type List []Bookmark

// Search returns the index of the first bookmark whose FirstRow is at least row, and reports whether it equals row.
func (marks List) Search(row int) (int, bool) {
	return slices.BinarySearchFunc(marks, row, func(b Bookmark, row int) int { return cmp.Compare(b.FirstRow, row) })
}

// Floor returns the last bookmark whose FirstRow is at most row. It returns the zero Bookmark and false if there is
// none.
func (marks List) Floor(row int) (Bookmark, bool) {
	next, _ := marks.Search(row + 1)
	if next == 0 {
		return Bookmark{}, false
	}
	return marks[next-1], true
}

// Insert adds b in sorted order, replacing any bookmark with the same FirstRow, and returns the updated list.
func (marks List) Insert(b Bookmark) List {
	i, exists := marks.Search(b.FirstRow)
	if exists {
		marks[i] = b
		return marks
	}
	return slices.Insert(marks, i, b)
}

// Backlog returns the leftover input rows to read first after resuming with a changed stream. They are stored in the
// first bookmark; the result is empty if there are none.
func (marks List) Backlog() Backlog {
	if len(marks) == 0 || marks[0].Backlog == nil {
		return Backlog{}
	}
	return *marks[0].Backlog
}

// beginsAt reports whether the list is non-empty and its first bookmark starts at row.
func (marks List) beginsAt(row int) bool {
	return len(marks) > 0 && marks[0].FirstRow == row
}

// Covers reports whether the saved read positions in marks extend far enough to resume after the given number of
// delivered rows. They may fall short by up to tolerance rows.
func (marks List) Covers(delivered, tolerance int) bool {
	if delivered == 0 { // the lane is at its start
		return true
	}
	if marks.beginsAt(delivered) { // the first bookmark points to the next row
		return true
	}
	lastRow := delivered - 1
	mark, ok := marks.Floor(lastRow)
	return ok && delivered <= mark.End()+tolerance
}

// Current returns the bookmarks of the chunks that training is currently consuming. Chunks that were only prefetched
// are excluded, because their existence depends on timing.
//
// Rows may be delivered out of order: passed is the first undelivered row, and reached is one past the highest
// delivered row. The result spans rows passed-1 through reached-1. For example, if chunks start at rows 0, 10, 20 and
// 30, passed is 15 and reached is 22, it contains the bookmarks at 10 and 20. If streamHasChanged, a first bookmark
// that starts exactly at passed is included too.
func (marks List) Current(passed, reached int, streamHasChanged bool) List {
	first, _ := marks.Search(passed) // in the example, the bookmark at 20
	end, _ := marks.Search(reached)  // the one at 30
	if first > 0 {
		first-- // step back to the chunk that contains row passed-1
	} else if streamHasChanged && marks.beginsAt(passed) {
		// No bookmark precedes row passed, because a change restarted the lane there. Include the first new
		// bookmark, even if none of its rows was used.
		end = max(end, first+1)
	}
	return slices.Clone(marks[first:end])
}

// IsEssential reports whether a checkpoint must keep marks[i] even when short of space. The first bookmark and the last
// five are always kept, and are used on resume to detect a changed transform.
func (marks List) IsEssential(i int) bool { return i == 0 || i >= len(marks)-5 }

// Essential returns the bookmarks that a checkpoint must keep even when short of space: the first one and the last
// five.
func (marks List) Essential() (essential List) {
	for i, mark := range marks {
		if marks.IsEssential(i) {
			essential = append(essential, mark)
		}
	}
	return essential
}

// A stream reads ahead of the training loop, so a checkpoint may refer to rows that have already been evicted. Their
// bookmarks (read positions) are retained up to these limits. Most of the memory is in Bookmark.Contents, which has an
// entry for each document or piece.
const (
	maxFinishedBookmarks = 64
	maxFinishedPieces    = 1 << 14 // the total for the Contents of those bookmarks
)

// Trim limits the memory held by the bookmarks that start before row and returns the updated list. It keeps at most
// maxFinishedBookmarks of them, and releases the Contents of the oldest once they exceed maxFinishedPieces.
func (marks List) Trim(row int) List {
	numFinished, _ := marks.Search(row)
	older := marks[:max(0, numFinished-1)] // the newest finished chunk always keeps its Contents
	// Sum the pieces from the newest chunk to the oldest, and free all Contents beyond the limit. A nil Contents ends
	// the loop, because an earlier call has freed everything from there on.
	pieces := 0
	for i := len(older) - 1; i >= 0 && older[i].Contents != nil; i-- {
		pieces += older[i].Contents.NumPieces()
		if pieces > maxFinishedPieces {
			older[i].Contents = nil
		}
	}
	numExcess := max(0, numFinished-maxFinishedBookmarks)
	return slices.Delete(marks, 0, numExcess)
}

package bookmark

import (
	"cmp"
	"slices"
)

// List contains the bookmarks of one lane (one of a stream's parallel readers), sorted by FirstRow.
//
// A lane produces its output rows in chunks called sections. Each bookmark says where in the files one section comes
// from. That section consists of the output rows from FirstRow to End()-1.
//
// A "change" means that a run resumes with a modified stream, such as one with a new transform. The lane then
// restarts with a new list of bookmarks.
type List []Bookmark

// Search returns the index of the first bookmark that begins at or after a row, and whether it begins at that row.
func (marks List) Search(row int) (int, bool) {
	return slices.BinarySearchFunc(marks, row, func(b Bookmark, row int) int { return cmp.Compare(b.FirstRow, row) })
}

// At returns the last bookmark that begins at or before a row.
func (marks List) At(row int) (Bookmark, bool) {
	next, _ := marks.Search(row + 1)
	if next == 0 {
		return Bookmark{}, false
	}
	return marks[next-1], true
}

// With adds a bookmark, or replaces the one that begins at the same row.
func (marks List) With(b Bookmark) List {
	i, exists := marks.Search(b.FirstRow)
	if exists {
		marks[i] = b
		return marks
	}
	return slices.Insert(marks, i, b)
}

// Backlog returns the leftover input rows that the lane must read first after a change.
// The first bookmark stores them.
func (marks List) Backlog() Backlog {
	if len(marks) == 0 || marks[0].Backlog == nil {
		return Backlog{}
	}
	return *marks[0].Backlog
}

// beginsAt reports whether there is a first bookmark, and it begins at row.
func (marks List) beginsAt(row int) bool {
	return len(marks) > 0 && marks[0].FirstRow == row
}

// Cover reports whether the bookmarks show where a lane continues after it has delivered the given number of rows.
// The last delivered row may lie up to tolerance rows beyond the end of a bookmarked section.
func (marks List) Cover(delivered, tolerance int) bool {
	if delivered == 0 { // the lane is at its start
		return true
	}
	if marks.beginsAt(delivered) { // the first bookmark points to the next row
		return true
	}
	lastRow := delivered - 1
	mark, ok := marks.At(lastRow)
	return ok && delivered <= mark.End()+tolerance
}

// Current returns the bookmarks of the sections that training is in. Later sections are omitted, because whether they
// exist yet depends on timing.
//
// Training may use rows out of order: passed is the first row that it has not used, and reached-1 is the highest row
// that it has used. The result runs from the section of passed-1, the last row before any gap, to the section of
// reached-1. For example, if sections begin at rows 0, 10, 20 and 30, and training has used rows 0 to 14 and row 21,
// then passed is 15, reached is 22, and the result has the bookmarks at 10 and 20.
func (marks List) Current(passed, reached int, streamHasChanged bool) List {
	first, _ := marks.Search(passed) // in the example, the bookmark at 20
	end, _ := marks.Search(reached)  // the one at 30
	if first > 0 {
		first-- // step back to the section that contains row passed-1
	} else if streamHasChanged && marks.beginsAt(passed) {
		// No bookmark precedes row passed, because a change restarted the lane there. Include the first new
		// bookmark, even if none of its rows was used.
		end = max(end, first+1)
	}
	return slices.Clone(marks[first:end])
}

// IsEssential reports whether bookmark i is the first or one of the last five. A saved state always keeps these,
// and a resume uses them to detect a changed transform. The state may omit the others to stay small.
func (marks List) IsEssential(i int) bool { return i == 0 || i >= len(marks)-5 }

// Essential returns the bookmarks for which IsEssential is true.
func (marks List) Essential() (essential List) {
	for i, mark := range marks {
		if marks.IsEssential(i) {
			essential = append(essential, mark)
		}
	}
	return essential
}

// A lane reads ahead of the training loop, which may therefore save its state in a section that the lane has
// finished. So the lane keeps the bookmarks of finished sections, up to these limits. Most of their memory is in
// Bookmark.Contents, which describes each piece (document, or part of one) of the section.
const (
	maxFinishedBookmarks = 64
	maxFinishedPieces    = 1 << 14 // the total for the Contents of those bookmarks
)

// Trim applies the limits above to the finished sections, which are those that begin before row. It frees the oldest
// Contents and bookmarks first.
func (marks List) Trim(row int) List {
	numFinished, _ := marks.Search(row)
	older := marks[:max(0, numFinished-1)] // the newest finished section always keeps its Contents
	// Sum the pieces from the newest section to the oldest, and free all Contents beyond the limit. A nil Contents
	// ends the loop, because an earlier call has freed everything from there on.
	pieces := 0
	for i := len(older) - 1; i >= 0 && older[i].Contents != nil; i-- {
		pieces += older[i].Contents.Pieces()
		if pieces > maxFinishedPieces {
			older[i].Contents = nil
		}
	}
	numExcess := max(0, numFinished-maxFinishedBookmarks)
	return slices.Delete(marks, 0, numExcess)
}

package bookmark

import (
	"cmp"
	"slices"
)

// List contains the bookmarks of one lane, sorted by their first row.
//
// A lane is one of a stream's independent sequences of rows. It produces them in chunks called sections, and a
// bookmark records where in the files a section starts. A cursor (the saved state of a run) stores the
// bookmarks around the last row that was delivered to training.
//
// A section consists of the rows from Bookmark.Before to Bookmark.End()-1.
type List []Bookmark

// keptBookmarks is how many bookmarks a running lane keeps for sections that it has finished. The lane
// reads ahead of the training loop, so the loop may still save a position in one of those sections.
const keptBookmarks = 64

// At returns the last bookmark that begins at or before a row of the lane.
func (all List) At(row int) (Bookmark, bool) {
	next, _ := all.Search(row + 1)
	if next == 0 {
		return Bookmark{}, false
	}
	return all[next-1], true
}

// Search returns the index of the first bookmark that begins at or after a row, and whether it begins at that row.
func (all List) Search(row int) (int, bool) {
	return slices.BinarySearchFunc(all, row, func(b Bookmark, row int) int { return cmp.Compare(b.Before, row) })
}

// With adds a bookmark, or replaces the one that begins at the same row.
func (all List) With(b Bookmark) List {
	i, exists := all.Search(b.Before)
	if exists {
		all[i] = b
		return all
	}
	return slices.Insert(all, i, b)
}

// keptPieces limits the memory used by Bookmark.Contents, the in-memory description of a section's documents.
// The finished sections other than the newest may describe this many documents, or parts of them, in total.
const keptPieces = 1 << 14

// From frees the memory of finished sections, which are those that begin before row. It removes all but the
// last keptBookmarks of their bookmarks, and clears the oldest Contents to stay within keptPieces.
func (all List) From(row int) List {
	numFinished, _ := all.Search(row)
	newestFinished := numFinished - 1 // always keeps its Contents
	pieces := 0
	for i := newestFinished - 1; i >= 0; i-- {
		if all[i].Contents == nil {
			break
		}
		pieces += all[i].Contents.Pieces()
		if pieces > keptPieces {
			all[i].Contents = nil
		}
	}
	return slices.Delete(all, 0, max(0, numFinished-keptBookmarks))
}

// Backlog returns the leftover rows that the lane must read after a change. The first bookmark stores them.
func (all List) Backlog() Backlog {
	if len(all) == 0 || all[0].Backlog == nil {
		return Backlog{}
	}
	return *all[0].Backlog
}

// Cover reports whether the bookmarks locate a lane that has delivered the given number of rows. The last
// delivered row may lie up to tolerance rows beyond the end of a bookmarked section.
func (all List) Cover(delivered, tolerance int) bool {
	if delivered == 0 { // the lane is at its start
		return true
	}
	if all.beginsAt(delivered) { // the first bookmark points to the next row
		return true
	}
	lastRow := delivered - 1
	mark, ok := all.At(lastRow)
	return ok && delivered <= mark.End()+tolerance
}

// beginsAt reports whether there is a first bookmark, and it begins at row.
func (all List) beginsAt(row int) bool {
	return len(all) > 0 && all[0].Before == row
}

// Current returns the bookmarks that a cursor needs, given that all rows below passed have been used, and none
// from reached on. These are the bookmarks for rows passed-1 to reached-1. For example, if sections begin at
// rows 0, 10, 20 and 30, passed is 15 and reached is 22, it returns the bookmarks at 10 and 20.
//
// Later sections are omitted, because whether they exist yet depends on timing. afterChange means that the
// stream has changed during the run.
func (all List) Current(passed, reached int, afterChange bool) List {
	first, _ := all.Search(passed)
	end, _ := all.Search(reached)
	if first > 0 {
		first-- // the section that contains row passed-1
	} else if afterChange && all.beginsAt(passed) {
		// The change restarted the lane at row passed, so no bookmark has row passed-1. Include the bookmark of
		// the restart instead, even if none of its rows was used.
		end = max(end, 1)
	}
	return slices.Clone(all[first:end])
}

// maxEssential is the number of a lane's current bookmarks that a saved position always keeps: the first
// and the last five. It may drop the others to stay small. A resume relies on these six to detect a
// changed transform.
const maxEssential = 6

// IsEssential reports whether bookmark i is the first or one of the last five: see maxEssential.
func (all List) IsEssential(i int) bool {
	const numLast = maxEssential - 1
	return i == 0 || i >= len(all)-numLast
}

// Essential returns the first bookmark and the last five: see maxEssential.
func (all List) Essential() (kept List) {
	for i, mark := range all {
		if all.IsEssential(i) {
			kept = append(kept, mark)
		}
	}
	return kept
}

// Forms holds versions of one bookmark, from the smallest to the most detailed (see [Record.Forms]). A
// cursor has a size limit, and chooses a version that fits. The first is nil if the cursor may drop the
// bookmark.
type Forms [detailLevels]*Bookmark

// Only returns Forms that are all b, for a bookmark that must be stored unchanged.
func Only(b Bookmark) Forms { return Forms{&b, &b, &b, &b} }

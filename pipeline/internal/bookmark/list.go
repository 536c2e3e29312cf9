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
func (all List) Search(before int) (int, bool) {
	return slices.BinarySearchFunc(all, before, func(b Bookmark, before int) int { return cmp.Compare(b.Before, before) })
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

// keptPieces limits the memory used by the bookmarks of finished sections. Apart from the newest one, their
// Contents may describe at most this many documents or parts of documents in total.
const keptPieces = 1 << 14

// From frees the bookmarks that begin before a row, except the last keptBookmarks of them. It also clears
// the oldest Contents, to stay within keptPieces.
func (all List) From(row int) List {
	i, _ := all.Search(row)
	pieces := 0
	// Bookmark i-1 is the newest one before the row, and always keeps its Contents.
	for k := i - 2; k >= 0 && all[k].Contents != nil; k-- {
		pieces += all[k].Contents.Pieces()
		if pieces > keptPieces {
			all[k].Contents = nil
		}
	}
	return slices.Delete(all, 0, max(0, i-keptBookmarks))
}

// Backlog returns the lane's backlog, which may be empty. A cursor stores it with the first bookmark.
func (all List) Backlog() Backlog {
	if len(all) == 0 || all[0].Backlog == nil {
		return Backlog{}
	}
	return *all[0].Backlog
}

// Cover reports whether the bookmarks locate a lane that has delivered the given number of rows. They do
// if the last delivered row is in a bookmarked section, or at most tolerance rows beyond its end.
func (all List) Cover(rows, tolerance int) bool {
	startsAtNextRow := len(all) > 0 && all[0].Before == rows
	if rows == 0 || startsAtNextRow {
		return true
	}
	mark, ok := all.At(rows - 1)
	return ok && rows <= mark.End()+tolerance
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
	startsAtNextRow := len(all) > 0 && all[0].Before == passed
	if first > 0 {
		first--
	} else if afterChange && startsAtNextRow {
		// The change restarted the lane here, and no row was delivered since, so there is no earlier bookmark.
		end = max(end, 1)
	}
	return slices.Clone(all[first:end])
}

// maxEssential is the number of a lane's current bookmarks that a saved position always keeps: the first
// and the last five. It may drop the others to stay small. A resume relies on these six to detect a
// changed transform.
const maxEssential = 6

// IsEssential reports whether bookmark i is the first or one of the last five: see maxEssential.
func (all List) IsEssential(i int) bool { return i == 0 || i > len(all)-maxEssential }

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

package bookmark

import (
	"cmp"
	"slices"
)

// List holds the bookmarks of one lane, sorted by their first rows.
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

// keptPieces limits the memory of those old bookmarks. Their Contents may describe this many pieces in
// total, not counting the newest of them.
const keptPieces = 1 << 14

// From frees the bookmarks that begin before a row, except the last keptBookmarks of them. It also clears
// the oldest Contents, to stay within keptPieces.
func (all List) From(row int) List {
	i, _ := all.Search(row)
	pieces := 0
	// Bookmark i-1 is the newest one before the row, and always keeps its Contents.
	for k := i - 2; k >= 0 && all[k].Contents != nil; k-- {
		if pieces += all[k].Contents.Pieces(); pieces > keptPieces {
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
	if rows == 0 || len(all) > 0 && all[0].Before == rows {
		return true
	}
	mark, ok := all.At(rows - 1)
	return ok && rows <= mark.End()+tolerance
}

// Current returns the bookmarks that a saved position needs: their sections have the rows from passed-1 to
// reached-1 (see [Start]). For example, if sections begin at rows 0, 10, 20 and 30, passed is 15 and
// reached is 22, it returns the bookmarks at 10 and 20.
//
// It leaves out later sections, because timing decides whether they exist yet. The exception is a lane
// that has delivered no row since a jump. It has no earlier bookmark, so it needs the one at passed.
func (all List) Current(passed, reached int, afterChange bool) List {
	first, _ := all.Search(passed)
	end, _ := all.Search(reached)
	if first > 0 {
		first--
	} else if len(all) > 0 && all[0].Before == passed && afterChange {
		end = max(end, 1)
	}
	return slices.Clone(all[first:end])
}

// mostEssential is the number of a lane's current bookmarks that a saved position always keeps: the first
// and the last five. It may drop the others to stay small. A resume relies on these six to detect a
// changed transform.
const mostEssential = 6

// IsEssential reports whether bookmark i is the first or one of the last five: see mostEssential.
func (all List) IsEssential(i int) bool { return i == 0 || i > len(all)-mostEssential }

// Essential returns the first bookmark and the last five: see mostEssential.
func (all List) Essential() (kept List) {
	for i, mark := range all {
		if all.IsEssential(i) {
			kept = append(kept, mark)
		}
	}
	return kept
}

// Forms holds versions of one bookmark, from the smallest to the most detailed (see [Record.Forms]). A
// cursor has limited room, and chooses a version that fits. The first is nil if the cursor may drop the
// bookmark.
type Forms [details]*Bookmark

// Only returns Forms that are all b, for a bookmark that must be stored unchanged.
func Only(b Bookmark) Forms { return Forms{&b, &b, &b, &b} }

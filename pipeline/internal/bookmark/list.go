package bookmark

import (
	"cmp"
	"slices"
)

// List are the bookmarks of one lane, sorted by their first rows.
type List []Bookmark

// keptBookmarks is how many old bookmarks a lane keeps behind the rows that it may still need. A
// cursor that is being saved lags behind the lane by the steps that were read ahead.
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
	i, found := all.Search(b.Before)
	if found {
		all[i] = b
		return all
	}
	return slices.Insert(all, i, b)
}

// keptPieces limits the contents of those old bookmarks, apart from the latest.
const keptPieces = 1 << 14

// From drops the bookmarks that begin before a row, except the last keptBookmarks of them.
func (all List) From(row int) List {
	i, _ := all.Search(row)
	pieces := 0
	for k := i - 2; k >= 0 && all[k].Contents != nil; k-- {
		if pieces += all[k].Contents.Pieces(); pieces > keptPieces {
			all[k].Contents = nil
		}
	}
	return slices.Delete(all, 0, max(0, i-keptBookmarks))
}

// Backlog returns the backlog of the lane, which the first bookmark has if there is one.
func (all List) Backlog() Backlog {
	if len(all) == 0 || all[0].Backlog == nil {
		return Backlog{}
	}
	return *all[0].Backlog
}

// Cover reports whether the bookmarks tell which window a lane is in after it has given so many
// rows. The last of these rows may lie up to tolerance rows beyond the end of a bookmarked section.
func (all List) Cover(rows, tolerance int) bool {
	if rows == 0 || len(all) > 0 && all[0].Before == rows {
		return true
	}
	mark, ok := all.At(rows - 1)
	return ok && rows <= mark.End()+tolerance
}

// Current returns the bookmarks of the sections that have the rows from passed-1 to reached-1: see
// Start. It leaves out later sections, because timing decides whether they exist yet. The exception
// is a lane that has given no row since a jump: it needs the bookmark that begins at passed.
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

// mostEssential limits the bookmarks that a cursor has for one lane in any case, and that a check compares.
const mostEssential = 6

// IsEssential reports whether bookmark i of the current ones is the first, or one of the last.
func (all List) IsEssential(i int) bool { return i == 0 || i > len(all)-mostEssential }

// Essential returns the first bookmark and the last five: see mostEssential.
func (all List) Essential() (some List) {
	for i, mark := range all {
		if all.IsEssential(i) {
			some = append(some, mark)
		}
	}
	return some
}

// Forms is a bookmark that a cursor can store, in ascending detail and size. The first form may be nil, which
// means that the cursor can do without the bookmark.
type Forms [details]*Bookmark

// Only returns the forms of a bookmark that is stored as it is.
func Only(b Bookmark) Forms { return Forms{&b, &b, &b, &b} }

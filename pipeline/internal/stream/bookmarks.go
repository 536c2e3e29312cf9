package stream

import (
	"cmp"
	"slices"
)

// bookmarks are the bookmarks of one lane, sorted by their first rows.
type bookmarks []Bookmark

// keptBookmarks is how many old bookmarks a lane keeps behind the rows that it may still need. A
// cursor that is being saved lags behind the lane by the steps that were read ahead.
const keptBookmarks = 64

// at returns the last bookmark that begins at or before a row of the lane.
func (all bookmarks) at(row int) (Bookmark, bool) {
	next, _ := all.search(row + 1)
	if next == 0 {
		return Bookmark{}, false
	}
	return all[next-1], true
}

func (all bookmarks) search(before int) (int, bool) {
	return slices.BinarySearchFunc(all, before, func(b Bookmark, before int) int { return cmp.Compare(b.before, before) })
}

// with adds a bookmark, or replaces the one that begins at the same row.
func (all bookmarks) with(b Bookmark) bookmarks {
	i, found := all.search(b.before)
	if found {
		all[i] = b
		return all
	}
	return slices.Insert(all, i, b)
}

// keptPieces limits the contents of those old bookmarks, apart from the latest.
const keptPieces = 1 << 14

// from drops the bookmarks that begin before a row, except the last keptBookmarks of them.
func (all bookmarks) from(row int) bookmarks {
	i, _ := all.search(row)
	pieces := 0
	for k := i - 2; k >= 0 && all[k].contents != nil; k-- {
		if pieces += len(all[k].contents.pieces); pieces > keptPieces {
			all[k].contents = nil
		}
	}
	return slices.Delete(all, 0, max(0, i-keptBookmarks))
}

// backlog returns the backlog of the lane, which the first bookmark has if there is one.
func (all bookmarks) backlog() backlog {
	if len(all) == 0 || all[0].backlog == nil {
		return backlog{}
	}
	return *all[0].backlog
}

// cover reports whether the bookmarks tell which window a lane is in after it has given so many
// rows. The last of these rows may lie up to tolerance rows beyond the end of a bookmarked section.
func (all bookmarks) cover(rows, tolerance int) bool {
	if rows == 0 || len(all) > 0 && all[0].before == rows {
		return true
	}
	mark, ok := all.at(rows - 1)
	return ok && rows <= mark.end()+tolerance
}

// current returns the bookmarks of the sections that have the rows from passed-1 to reached-1: see
// Start. It leaves out later sections, because timing decides whether they exist yet. The exception
// is a lane that has given no row since a jump: it needs the bookmark that begins at passed.
func (all bookmarks) current(passed, reached int, afterChange bool) bookmarks {
	first, _ := all.search(passed)
	end, _ := all.search(reached)
	if first > 0 {
		first--
	} else if len(all) > 0 && all[0].before == passed && afterChange {
		end = max(end, 1)
	}
	return slices.Clone(all[first:end])
}

// mostEssential limits the bookmarks that a cursor has for one lane in any case, and that a check compares.
const mostEssential = 6

// isEssential reports whether bookmark i of the current ones is the first, or one of the last.
func (all bookmarks) isEssential(i int) bool { return i == 0 || i > len(all)-mostEssential }

func (all bookmarks) essential() (some bookmarks) {
	for i, mark := range all {
		if all.isEssential(i) {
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

// Bookmarks returns the bookmarks that a cursor stores for a lane. Once the stream has given a row, even a
// lane that was never read has one, which points to its start.
func (s *Stream) Bookmarks(lane int, at Progress, hasBegun bool) (all []Forms) {
	o := s.order.Load()
	l := o.lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := o.changed.Load()
	marks := l.marks.current(at.Passed, at.reached(), changed)
	if len(marks) == 0 && (at.Passed == 0 && changed || at.reached() == 0 && hasBegun) {
		return []Forms{Only(l.startMark())}
	}
	for i, mark := range marks {
		records := l.recordsOf(mark, at)
		mark.passed = at.Passed
		mark.contents, mark.backlog = nil, nil
		if i == 0 {
			mark.backlog = l.backlog.storedWith(mark)
		}
		forms := Only(mark)
		for detail, r := range records {
			mark.record, mark.isRecent = r, true
			forms[detail] = new(mark)
		}
		if !marks.isEssential(i) {
			forms[0] = nil
		}
		all = append(all, forms)
	}
	return all
}

// Replay returns how many rows a lane has to make and discard to get to a row. The section of the
// bookmark at which it starts doesn't count.
func (s *Stream) Replay(lane, row int) int {
	l := s.order.Load().lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	mark, _ := l.marks.at(row)
	return max(0, row-mark.end())
}

// remember adds bookmarks to the lane. With forget, it first drops the lane's sections and
// bookmarks.
func (l *lane) remember(marks bookmarks, forget bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if forget {
		l.stop()
		l.marks = nil
		l.backlog = marks.backlog()
	}
	for _, mark := range marks {
		if i, found := l.marks.search(mark.before); found && !l.marks[i].agrees(mark) {
			l.stop() // make the section again, so that add compares it with this bookmark
		} else if found && l.marks[i].contents != nil {
			continue
		}
		l.marks = l.marks.with(mark)
	}
}

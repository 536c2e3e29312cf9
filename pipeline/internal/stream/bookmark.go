package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// startMark returns the bookmark of a lane that has given no row.
func (l *lane) startMark() bookmark.Bookmark {
	return bookmark.Bookmark{Lane: l.number, IsRecent: true, Deal: len(l.order.EarlierLanes)}
}

// markOf returns the bookmark of a section that is complete.
func (l *lane) markOf(sec *laneSection) bookmark.Bookmark {
	mark := l.startMark()
	mark.Position, mark.Until = sec.Position, sec.until
	mark.Before, mark.Rows = sec.before, sec.end()-sec.before
	mark.Hash = sec.hash
	mark.Length = l.stream.length()
	mark.Losses, mark.OwnLosses = sec.losses, sec.ownLosses()
	if !mark.IsJump() {
		mark.Contents = l.stream.contentsOf(sec)
	}
	return mark
}

// Bookmarks returns the bookmarks that a cursor stores for a lane. Once the stream has given a row, even a
// lane that was never read has one, which points to its start.
func (s *Stream) Bookmarks(lane int, at bookmark.Progress, hasBegun bool) (all []bookmark.Forms) {
	o := s.order.Load()
	l := o.lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := o.changed.Load()
	marks := l.marks.Current(at.Passed, at.Reached(), changed)
	if len(marks) == 0 && (at.Passed == 0 && changed || at.Reached() == 0 && hasBegun) {
		return []bookmark.Forms{bookmark.Only(l.startMark())}
	}
	for i, mark := range marks {
		records := l.recordsOf(mark, at)
		mark.Passed = at.Passed
		mark.Contents, mark.Backlog = nil, nil
		if i == 0 {
			mark.Backlog = l.backlog.StoredWith(mark)
		}
		forms := bookmark.Only(mark)
		for detail, r := range records {
			mark.Record, mark.IsRecent = r, true
			forms[detail] = new(mark)
		}
		if !marks.IsEssential(i) {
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
	mark, _ := l.marks.At(row)
	return max(0, row-mark.End())
}

// remember adds bookmarks to the lane. With forget, it first drops the lane's sections and
// bookmarks.
func (l *lane) remember(marks bookmark.List, forget bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if forget {
		l.stop()
		l.marks = nil
		l.backlog = marks.Backlog()
	}
	for _, mark := range marks {
		if i, found := l.marks.Search(mark.Before); found && !l.marks[i].Agrees(mark) {
			l.stop() // make the section again, so that add compares it with this bookmark
		} else if found && l.marks[i].Contents != nil {
			continue
		}
		l.marks = l.marks.With(mark)
	}
}

// recordsOf returns the forms of the record that a cursor stores with a bookmark, or nil if it has none. The
// caller holds the lane's mutex.
//
// A lane that hasn't made the section since it resumed passes on the record that it has loaded. That is out
// of date if rows have gone since. If another rank has delivered them, it saves a better record. If they
// were skipped, the record still tells what was delivered. But if some rank or step is missing from
// the cursor that was loaded, neither may hold, and the old record would repeat documents.
func (l *lane) recordsOf(b bookmark.Bookmark, at bookmark.Progress) []*bookmark.Record {
	if b.IsJump() || b.Until == (bookmark.FileRow{}) {
		return nil
	}
	pending := at.PendingOf(b)
	switch {
	case b.Contents != nil:
		return b.Contents.Records(pending)
	case b.Record != nil && (l.order.complete.Load() || slices.Equal(b.Record.Pending, pending)):
		return b.Record.Forms()
	}
	return bookmark.BlankRecord(pending, l.stream.packsWholeWindows()).Forms()
}

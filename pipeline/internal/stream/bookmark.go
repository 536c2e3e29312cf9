package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file connects a running lane with its stored position. The stored form of a bookmark is
// described at Bookmark.String, in ../bookmark/bookmark.go.

// startMark returns a bookmark without rows that points to the start of the lane.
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

// Bookmarks returns the bookmarks that a cursor stores for a lane, each in several levels of detail. at
// says which rows of the lane were delivered.
//
// hasBegun says that the stream has delivered a row. Even a lane that was never read then gets a bookmark,
// which points to its start. So a resume can tell an unread lane from one whose bookmarks are missing.
func (s *Stream) Bookmarks(lane int, at bookmark.Progress, hasBegun bool) (all []bookmark.Forms) {
	o := s.order.Load()
	l := o.lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := o.changed.Load()
	marks := l.marks.Current(at.Passed, at.Reached(), changed)
	// After a change, a resume needs a bookmark for every lane. So a lane that is still at row 0 then gets
	// one even without hasBegun.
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

// Replay returns how many rows a lane must make and discard before it reaches a row. It counts from the
// end of the last bookmarked section before that row, or from row 0 if there is none.
func (s *Stream) Replay(lane, row int) int {
	l := s.order.Load().lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	mark, _ := l.marks.At(row)
	return max(0, row-mark.End())
}

// remember adds the bookmarks of a cursor or a jump to the lane. If forget is set, the lane's present
// sections, bookmarks and backlog may be out of date, so it drops them first.
func (l *lane) remember(marks bookmark.List, forget bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if forget {
		l.stop()
		l.marks = nil
		l.backlog = marks.Backlog()
	}
	for _, mark := range marks {
		if i, exists := l.marks.Search(mark.Before); exists && !l.marks[i].Agrees(mark) {
			l.stop() // make the section again, so that add compares it with this bookmark
		} else if exists && l.marks[i].Contents != nil {
			continue
		}
		l.marks = l.marks.With(mark)
	}
}

// recordsOf returns the versions of the record that a cursor can store with a bookmark. It returns nil for
// a jump, and for a bookmark in the short form. The caller holds the lane's mutex.
//
// If the lane has made the section, it builds the record from the section's contents. Otherwise it only
// has the record that it loaded, and the run may have advanced since. Reusing that record is normally
// safe. If another rank has delivered more rows, that rank saves a newer record, which wins. If the rows
// were skipped, they are still undelivered.
//
// But if the loaded cursor lacked some rank or step, an outdated record could repeat documents. The lane
// then stores a blank record.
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

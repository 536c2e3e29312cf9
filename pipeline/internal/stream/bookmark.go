package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file saves and restores the position of a running lane (one of a stream's independent sequences of rows).
//
// A lane produces its rows in chunks called sections. A bookmark says where in the files a section starts. A
// cursor, the saved state of a run, stores the bookmarks in a format that package bookmark defines.
//
// That is enough unless the run resumes with a change, such as a new transform. For that case, a bookmark also
// has a record, which lists the input rows that training has not received yet.
//
// After a change, the lane restarts with those rows. The restart is called a jump, and the rows are its backlog.

// startMark returns a bookmark without rows that points to the start of the lane.
func (l *lane) startMark() bookmark.Bookmark {
	laneCountChanges := len(l.order.EarlierLanes)
	return bookmark.Bookmark{Lane: l.number, IsRecent: true, Deal: laneCountChanges} // IsRecent selects the current format
}

// markOf returns the bookmark of a section that is complete.
func (l *lane) markOf(sec *laneSection) bookmark.Bookmark {
	mark := l.startMark()
	mark.Position = sec.Position
	mark.Until = sec.until
	mark.Before = sec.before
	mark.Rows = sec.end() - sec.before
	mark.Hash = sec.hash
	mark.Length = l.stream.packedLength()
	mark.Losses, mark.OwnLosses = sec.losses, sec.ownLosses()
	if !mark.IsJump() { // a jump is a bookmark without rows
		mark.Contents = l.stream.contentsOf(sec)
	}
	return mark
}

// Bookmarks returns the bookmarks that a cursor stores for a lane. Each comes in several levels of detail, so that
// the cursor can choose one that fits its size limit.
//
// at says which rows of the lane were delivered. hasBegun says that some lane of the stream has delivered a row.
func (s *Stream) Bookmarks(lane int, at bookmark.Progress, hasBegun bool) (all []bookmark.Forms) {
	o := s.order.Load()
	l := o.lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := o.changed.Load() // whether the run has ever resumed with a change
	// Select the sections that training is in: it has used all rows below Passed, and none from Reached on.
	marks := l.marks.Current(at.Passed, at.Reached(), changed)
	// An unread lane has no such section. It gets a bookmark that points to its start, so that a resume can tell
	// it from a lane whose bookmarks are missing. That matters once the stream has begun or changed.
	atStartAfterChange := at.Passed == 0 && changed
	unreadInBegunStream := at.Reached() == 0 && hasBegun
	if len(marks) == 0 && (atStartAfterChange || unreadInBegunStream) {
		return []bookmark.Forms{bookmark.Only(l.startMark())}
	}
	for i, mark := range marks {
		records := l.recordsOf(mark, at)
		mark.Passed = at.Passed
		mark.Contents, mark.Backlog = nil, nil
		if i == 0 { // the lane's backlog is stored once, with its first bookmark
			mark.Backlog = l.backlog.StoredWith(mark)
		}
		// Start with the same bookmark at every level of detail, and then attach each level's record.
		forms := bookmark.Only(mark)
		for detail, r := range records {
			form := mark
			form.Record = r
			form.IsRecent = true // use the current format, even if the bookmark was loaded from an older one
			forms[detail] = &form
		}
		if !marks.IsEssential(i) {
			forms[0] = nil // at the lowest level of detail, the bookmark is omitted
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
	// Each bookmark is inserted. If the lane already has one for the same row, it is normally replaced.
	for _, mark := range marks {
		i, exists := l.marks.Search(mark.Before) // look for a bookmark that starts at the same row
		if exists && !l.marks[i].Agrees(mark) {
			l.stop() // discard the buffered section, so that it is made again and compared with this bookmark
		} else if exists && l.marks[i].Contents != nil {
			continue // the two agree, and the lane's own bookmark is more detailed
		}
		l.marks = l.marks.With(mark)
	}
}

// recordsOf returns the record for a bookmark, in several levels of detail. It returns nil if the bookmark
// cannot have a record. The caller holds the lane's mutex.
func (l *lane) recordsOf(b bookmark.Bookmark, at bookmark.Progress) []*bookmark.Record {
	if b.IsJump() || !b.HasWindowEnd() { // it has no rows, or was saved by v0.2.0
		return nil
	}
	pending := at.PendingOf(b)
	if b.Contents != nil { // this process produced the section, so it can build an exact record
		return b.Contents.Records(pending)
	}
	// Otherwise there is only the record that was loaded. It is outdated if rows were delivered since.
	if b.Record != nil {
		// If the loaded cursor had the bookmarks of all ranks and steps, an outdated record does no harm: the rank
		// that delivered those rows saves a newer one, which takes precedence.
		outdatedIsSafe := l.order.complete.Load()
		if outdatedIsSafe || slices.Equal(b.Record.Pending, pending) {
			return b.Record.Forms()
		}
	}
	// An outdated record could repeat documents, so store one that lists no rows.
	return bookmark.BlankRecord(pending, l.stream.packsWholeWindows()).Forms()
}

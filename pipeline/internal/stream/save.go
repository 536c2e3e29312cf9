package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file provides the read position of a lane (one of a stream's parallel readers) for a saved state.
//
// A lane produces its rows in chunks called sections, and keeps a bookmark for each, which says where in the files the
// section comes from. A saved state has the bookmarks of the current sections, whose rows training is receiving.
//
// That is enough unless the run resumes with a change, such as a new transform. For that case, a saved bookmark also
// has a record, which lists the input rows whose output training has not received yet.

// Bookmarks returns the bookmarks to save for a lane. Each comes in several levels of detail, so that the caller
// can choose one that fits its size limit.
//
// progress says which rows of the lane were delivered. streamHasBegun says that some lane has delivered a row.
func (s *Stream) Bookmarks(lane int, progress bookmark.Progress, streamHasBegun bool) (all []bookmark.Forms) {
	set := s.laneSet.Load()
	l := set.lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	streamHasChanged := set.hasChanged.Load()
	marks := l.marks.Current(progress.Passed, progress.Reached(), streamHasChanged)
	// A lane at its start may have no current section. Once the stream has begun or changed, a resume must be able to
	// tell such a lane from one whose bookmarks are missing. So it gets a bookmark that points to its start.
	// The next two differ if, for example, the training step in progress has received the lane's first rows.
	noFinishedStepUsedFirstRow := progress.Passed == 0
	noRowDelivered := progress.Reached() == 0
	needsBookmark := (streamHasChanged && noFinishedStepUsedFirstRow) || (streamHasBegun && noRowDelivered)
	if len(marks) == 0 && needsBookmark {
		return []bookmark.Forms{bookmark.Only(l.newBookmark())}
	}
	for i, mark := range marks {
		pending := l.pendingVariants(mark, progress)
		mark.Passed = progress.Passed
		mark.Contents = nil // needed only to build the records, and never saved
		// The backlog has the input rows left over from an earlier change. It is saved once, with the first bookmark.
		mark.Backlog = nil
		if i == 0 {
			mark.Backlog = l.backlog.ToSave(mark)
		}
		variants := makeVariants(mark, pending)
		if !marks.IsEssential(i) {
			variants[0] = nil // at the lowest level of detail, the bookmark is omitted
		}
		all = append(all, variants)
	}
	return all
}

// pendingVariants returns the record for a bookmark at each level of detail. It returns nil if the bookmark
// cannot have a record. The caller holds the lane's mutex.
func (l *lane) pendingVariants(mark bookmark.Bookmark, progress bookmark.Progress) []*bookmark.Record {
	if !mark.HasRows() {
		return nil
	}
	if !mark.HasWindowEnd() { // the bookmark was saved by v0.2.0, and does not say where its input rows end
		return nil
	}
	// The pending rows are the section's output rows that training has not received.
	pending := progress.PendingOf(mark)
	if mark.Contents != nil { // this process produced the section, so it can build an exact record
		return mark.Contents.Records(pending)
	}
	// Otherwise the bookmark may have a record from the loaded state, which is outdated if rows were delivered since.
	if mark.Record != nil {
		// If the loaded state had the bookmarks of all ranks, an outdated record does no harm: the rank
		// that delivered those rows saves a newer one, which takes precedence.
		outdatedIsSafe := l.set.loadedAllBookmarks.Load()
		if outdatedIsSafe || slices.Equal(mark.Record.Pending, pending) {
			return mark.Record.DetailLevels()
		}
	}
	// The record is missing, or is outdated and could repeat documents. Save one that lists no input rows.
	return bookmark.BlankRecord(pending, l.stream.packsWholeWindows()).DetailLevels()
}

// makeVariants returns a form (a copy of mark) for each level of detail, with that level's record. If there are no
// records, every form is mark itself.
func makeVariants(mark bookmark.Bookmark, pending []*bookmark.Record) bookmark.Forms {
	variants := bookmark.Only(mark)
	for level, inputs := range pending {
		variant := mark
		variant.Record = inputs
		variant.IsRecent = true // use the current format, even if the bookmark was loaded from an older one
		variants[level] = &variant
	}
	return variants
}

// newBookmark returns a bookmark in the current format that has no rows, and points to the start of the lane.
func (l *lane) newBookmark() bookmark.Bookmark {
	return bookmark.Bookmark{
		Lane:     l.number,
		IsRecent: true,                    // the current format
		Deal:     len(l.set.EarlierLanes), // how often the number of lanes has changed
	}
}

// bookmarkForChunk returns the bookmark of a finished section.
func (l *lane) bookmarkForChunk(chunk *outputChunk) bookmark.Bookmark {
	mark := l.newBookmark()
	mark.Position = chunk.Position
	mark.WindowEnd = chunk.windowEnd
	mark.FirstRow = chunk.firstRow
	mark.Rows = chunk.end() - chunk.firstRow
	mark.Hash = chunk.hash
	mark.PackedLength = l.stream.packedLength()
	mark.EarlierLosses, mark.SectionLosses = chunk.earlierDrops, chunk.dropCounts()
	if mark.HasRows() {
		mark.Contents = l.stream.describeChunk(chunk)
	}
	return mark
}

// Replay returns how many rows a lane must produce and discard before it reaches a row. It counts from the
// end of the last bookmarked section before that row, or from row 0 if there is none.
func (s *Stream) Replay(lane, row int) int {
	l := s.laneSet.Load().lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	mark, _ := l.marks.At(row) // if there is none, the zero Bookmark ends at row 0
	return max(0, row-mark.End())
}

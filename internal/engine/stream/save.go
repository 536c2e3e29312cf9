package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file provides the read position of a lane (one of a stream's parallel readers) for a checkpoint.
//
// A lane produces its rows in chunks, and keeps a bookmark for each, which records where in the files the chunk comes
// from. A checkpoint contains the bookmarks of the current chunks, whose rows training is receiving.
//
// That is enough unless the run resumes with a changed stream (for example, a new transform). For that case, a saved
// bookmark also lists the input rows whose output training has not received yet.

// Bookmarks returns the read positions to checkpoint for the given lane. Each comes in several levels of detail, so
// that the caller can choose one that fits its size limit.
//
// progress describes which of the lane's rows were delivered, and streamHasBegun indicates whether any lane has
// delivered a row.
func (s *Stream) Bookmarks(lane int, progress bookmark.Progress, streamHasBegun bool) (all []bookmark.Variants) {
	set := s.laneSet.Load()
	l := set.lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	streamHasChanged := set.hasChanged.Load()
	marks := l.marks.Current(progress.Passed, progress.Reached(), streamHasChanged)
	// A lane at its start may have no current chunk. Once the stream has begun or changed, a resume must be able to
	// tell such a lane from one whose bookmarks are missing. So it gets a bookmark that points to its start. The next
	// two differ if, for example, the training step in progress has received the lane's first rows.
	noFinishedStepUsedFirstRow := progress.Passed == 0
	noRowDelivered := progress.Reached() == 0
	needsBookmark := (streamHasChanged && noFinishedStepUsedFirstRow) || (streamHasBegun && noRowDelivered)
	if len(marks) == 0 && needsBookmark {
		return []bookmark.Variants{bookmark.UniformVariants(l.newBookmark())}
	}
	for i, mark := range marks {
		pending := l.pendingInputVariants(mark, progress)
		mark.Passed = progress.Passed
		mark.Contents = nil // needed only to build the pending input lists, and never saved
		// The backlog contains the input rows left over from an earlier change. It is saved once, with the first
		// bookmark.
		mark.Backlog = nil
		if i == 0 {
			mark.Backlog = l.backlog.ForCheckpoint(mark)
		}
		variants := makeBookmarkVariants(mark, pending)
		if !marks.IsEssential(i) {
			variants[0] = nil // at the lowest level of detail, the bookmark is omitted
		}
		all = append(all, variants)
	}
	return all
}

// pendingInputVariants lists the input rows of mark that still have undelivered output. It returns several versions of
// the list, from the smallest to the most detailed, so that a checkpoint can store one that fits. The result is nil if
// mark covers no rows or has no window end. The caller must hold l.mu.
func (l *lane) pendingInputVariants(mark bookmark.Bookmark, progress bookmark.Progress) []*bookmark.PendingInputs {
	if !mark.HasRows() {
		return nil
	}
	if !mark.HasWindowEnd() { // the bookmark does not say where its input rows end
		return nil
	}
	// The pending rows are the chunk's output rows that training has not received.
	pending := progress.PendingRows(mark)
	if mark.Contents != nil { // this process produced the chunk, so it can build an exact list
		return mark.Contents.PendingVariants(pending)
	}
	// Otherwise the bookmark may have a list from the loaded state, which is outdated if rows were delivered since.
	if mark.PendingInputs != nil {
		// If the loaded state had the bookmarks of all ranks, an outdated list does no harm: the rank that delivered
		// those rows saves a newer one, which takes precedence.
		outdatedIsSafe := l.set.loadedAllBookmarks.Load()
		if outdatedIsSafe || slices.Equal(mark.PendingInputs.OutputRows, pending) {
			return mark.PendingInputs.DetailLevels()
		}
	}
	// The list is missing, or is outdated and could repeat documents. Save one that lists no input rows.
	return bookmark.UnknownPendingInputs(pending, l.stream.packsWholeWindows()).DetailLevels()
}

// makeBookmarkVariants returns one copy of mark per level of detail, so that a checkpoint can store the largest that
// fits. pending[i] is the list of undelivered input rows to attach at level i. If pending is empty, the copies are
// unchanged.
func makeBookmarkVariants(mark bookmark.Bookmark, pending []*bookmark.PendingInputs) bookmark.Variants {
	variants := bookmark.UniformVariants(mark)
	for level, inputs := range pending {
		variant := mark
		variant.PendingInputs = inputs
		variant.TracksInputs = true // even if the loaded bookmark did not
		variants[level] = &variant
	}
	return variants
}

// newBookmark returns an empty bookmark that points to the start of l's data.
func (l *lane) newBookmark() bookmark.Bookmark {
	return bookmark.Bookmark{
		Lane:             l.number,
		TracksInputs:     true,
		LaneCountChanges: len(l.set.EarlierLanes),
	}
}

// bookmarkForChunk returns a bookmark that records the file position, row numbers and hash of a finished chunk, so that
// it can be reproduced and verified later.
func (l *lane) bookmarkForChunk(chunk *outputChunk) bookmark.Bookmark {
	mark := l.newBookmark()
	mark.Position = chunk.Position
	mark.WindowEnd = chunk.windowEnd
	mark.FirstRow = chunk.firstRow
	mark.Rows = chunk.end() - chunk.firstRow
	mark.Hash = chunk.hash
	mark.PackedLength = l.stream.packedLength()
	mark.EarlierDrops, mark.ChunkDrops = chunk.earlierDrops, chunk.dropCounts()
	if mark.HasRows() {
		mark.Contents = l.stream.newChunkContents(chunk)
	}
	return mark
}

// RowsToReplay returns the number of rows that the given lane must regenerate and discard to reach row. It counts from
// the end of the nearest preceding chunk with a saved position, or from row 0 if there is none.
func (s *Stream) RowsToReplay(lane, row int) int {
	l := s.laneSet.Load().lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	mark, _ := l.marks.Floor(row) // if there is none, the zero Bookmark ends at row 0
	return max(0, row-mark.End())
}

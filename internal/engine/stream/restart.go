package stream

import "github.com/shardfeed/shardfeed/internal/engine/bookmark"

// This file computes where a lane (one of a stream's parallel readers) restarts when a run resumes with a changed
// stream (for example, a new transform).
//
// A lane reads input rows from files, shuffles them one window at a time, and turns them into numbered output rows. The
// checkpoint contains a bookmark for each chunk of output rows that training was consuming.
//
// For example, a chunk has output rows 5 to 8, of which 5 and 7 were delivered. Its bookmark's PendingInputs lists 6
// and 8 in OutputRows, and the input rows that they were made from in Windows. Those input rows become the lane's
// backlog: file ranges that it reads before it returns to its regular files. The new output rows are numbered from 6
// on, and skip the used number 7.

// restartPlan describes where a lane (parallel reader) continues when a run resumes with a changed stream, such as one
// with a new transform.
type restartPlan struct {
	backlog    bookmark.Backlog
	firstRow   int                 // the number of the lane's first new output row
	totalDrops bookmark.DropCounts // the documents dropped during the whole run
	newDrops   bookmark.DropCounts // the part of totalDrops caused by this restart
	// skippedSteps reports whether the program has skipped training steps whose rows are still pending.
	// After the change, those steps contain different documents, so the user gets a warning.
	skippedSteps bool
}

// toBookmark returns a bookmark for the position at which l starts reading under this plan.
func (plan restartPlan) toBookmark(l *lane) bookmark.Bookmark {
	mark := l.newBookmark()
	mark.Position = plan.backlog.RangeStart(0)
	mark.FirstRow = plan.firstRow
	mark.Passed = plan.firstRow
	mark.EarlierDrops = plan.totalDrops
	mark.Backlog = &plan.backlog
	return mark
}

// planExactRestart plans how a lane (parallel reader) resumes without duplicates after the files or the transform have
// changed. The lane first rereads the rows that its bookmarks list as undelivered, then continues normally. numLanes is
// the lane count in the checkpoint.
func (set *laneSet) planExactRestart(numLanes int, marks bookmark.List) restartPlan {
	saved := newSavedLane(marks)
	last := saved.last
	if !last.HasRows() { // the lane has delivered nothing since its previous restart, which is therefore still valid
		backlog := saved.backlog.RemainingFrom(last.Position)
		backlog.UsedRowNumbers = saved.backlog.UsedRowNumbers // RemainingFrom does not copy them
		return restartPlan{backlog: backlog, firstRow: last.FirstRow, totalDrops: last.EarlierDrops}
	}
	r := restartPlan{firstRow: saved.firstPendingRow(), newDrops: saved.countSkippedDocuments()}
	r.totalDrops = last.TotalDrops().Plus(r.newDrops)
	r.totalDrops.TooLong = max(0, r.totalDrops.TooLong-saved.countOverlongRereads())

	// The new backlog has the pending rows, followed by whatever the lane had left of an earlier backlog. The lane then
	// continues with its regular files.
	r.backlog = saved.backlog.RemainingFrom(positionAfterWindow(last))
	r.backlog.Ranges = append(saved.pendingRanges(set, numLanes), r.backlog.Ranges...)
	r.backlog.UsedRowNumbers = saved.usedRowNumbers().Clip(r.firstRow, bookmark.NoLimit)

	// If training has moved past a row that was never delivered, the program must have skipped that row's step.
	passedButUndelivered := r.backlog.UsedRowNumbers.Gaps(r.firstRow, saved.passed)
	r.skippedSteps = len(passedButUndelivered) > 0
	return r
}

// positionAfterWindow returns the read position just past the last shuffle window that mark covers.
func positionAfterWindow(mark bookmark.Bookmark) bookmark.Position {
	end := mark.WindowEnd
	if !mark.HasWindowEnd() { // the end is unknown, so continue with the next file
		end.File = mark.File + 1
	}
	return bookmark.Position{RangesLeft: mark.RangesLeft, Pass: mark.Pass, File: end.File, Row: end.Row}
}

// savedLane is the checkpointed state of one of a stream's parallel readers.
type savedLane struct {
	passed     int               // the first output row that training had neither consumed nor skipped
	unfinished bookmark.List     // the bookmarks that extend to that row or beyond
	last       bookmark.Bookmark // the last bookmark, finished or not
	backlog    bookmark.Backlog  // unread rows left over from an earlier resume; usually empty
}

func newSavedLane(marks bookmark.List) savedLane {
	saved := savedLane{last: marks[len(marks)-1], backlog: marks.Backlog()}
	for _, mark := range marks {
		saved.passed = max(saved.passed, mark.Passed)
	}
	for _, mark := range marks {
		if mark.HasRows() && mark.End() > saved.passed {
			saved.unfinished = append(saved.unfinished, mark)
		}
	}
	return saved
}

// firstPendingRow returns the number of the first output row that was not delivered.
func (saved savedLane) firstPendingRow() int {
	// Start at the row that training had reached, but not beyond the last bookmark. A bookmark may list an earlier
	// pending row, whose step was skipped.
	first := min(saved.passed, saved.last.End())
	for _, mark := range saved.unfinished {
		if mark.PendingInputs != nil && len(mark.PendingInputs.OutputRows) > 0 {
			firstInChunk := mark.PendingInputs.OutputRows[0].First // the start of the first range
			first = min(first, firstInChunk)
		}
	}
	return first
}

// usedRowNumbers returns the indexes of output rows that training consumed before the checkpoint. Rows produced after
// the resume must not reuse them.
func (saved savedLane) usedRowNumbers() bookmark.IntSet {
	used := saved.backlog.UsedRowNumbers
	for _, mark := range saved.unfinished {
		if mark.PendingInputs != nil {
			delivered := mark.PendingInputs.OutputRows.Gaps(mark.FirstRow, mark.End())
			used = used.Union(delivered)
		}
	}
	return used
}

// countSkippedDocuments counts the documents that will be skipped on resume because the checkpoint does not record
// which input rows they came from. Where even their number is unknown, it increments the result's UncountedSkips field
// instead.
func (saved savedLane) countSkippedDocuments() (omitted bookmark.DropCounts) {
	previousEnd := saved.passed
	for _, mark := range saved.unfinished {
		followsMissingBookmark := mark.FirstRow > previousEnd
		if followsMissingBookmark || mark.PendingInputs == nil {
			omitted.UncountedSkips++
		}
		if mark.PendingInputs != nil {
			omitted = omitted.Plus(mark.PendingInputs.Omitted)
		}
		previousEnd = mark.End()
	}
	// Even if the last chunk is finished, its window may have further rows that its bookmark fails to list.
	lastIsFinished := saved.last.End() <= saved.passed
	if lastIsFinished && saved.last.PendingInputs != nil {
		omitted.UncountedSkips += saved.last.PendingInputs.Omitted.UncountedSkips
	}
	return omitted
}

// countOverlongRereads returns the number of documents that were dropped for exceeding the packed length and will be
// read again on resume. The caller subtracts it to avoid counting them twice.
func (saved savedLane) countOverlongRereads() (n int) {
	for _, mark := range saved.unfinished {
		if willBeReread := mark.PendingInputs != nil && len(mark.PendingInputs.Windows) > 0; willBeReread {
			n += mark.ChunkDrops.TooLong
		}
	}
	return n
}

// pendingRanges returns the input rows to reread on resume: those whose output training has not received, followed by
// the rest of the last shuffle window. numLanes is the number of parallel readers in the checkpoint.
func (saved savedLane) pendingRanges(set *laneSet, numLanes int) []bookmark.FileRange {
	b := backlogBuilder{set: set, numLanes: numLanes, oldBacklog: saved.backlog}
	for _, mark := range saved.unfinished {
		if mark.PendingInputs != nil {
			b.add(mark, mark.PendingInputs.Windows)
		}
	}
	if saved.last.PendingInputs != nil {
		b.add(saved.last, saved.last.PendingInputs.RestOfWindow)
	}
	return b.ranges
}

// backlogBuilder groups the undelivered input rows listed in a checkpoint into file ranges to read first on resume.
type backlogBuilder struct {
	set        *laneSet
	numLanes   int              // the number of lanes when the bookmarks were saved
	oldBacklog bookmark.Backlog // the lane's backlog at that time

	ranges    []bookmark.FileRange
	lastStart bookmark.Position // the position of the chunk that started the last range
}

// add schedules the rows listed in windows to be reread. mark is the bookmark that they were saved with. The rows join
// the last range if it covers the same files, and start a new range otherwise.
func (b *backlogBuilder) add(mark bookmark.Bookmark, windows []bookmark.Selection) {
	if len(windows) == 0 {
		return
	}
	// RangesLeft identifies a range of the old backlog, and is 0 in a regular pass over the lane's files.
	sameFiles := b.lastStart.RangesLeft == mark.RangesLeft && b.lastStart.Pass == mark.Pass
	if len(b.ranges) == 0 || !sameFiles {
		b.startRange(mark, windows[0].Start())
	}
	last := &b.ranges[len(b.ranges)-1]
	for _, w := range windows {
		last.Windows = bookmark.AppendSelection(last.Windows, w)
	}
}

// startRange appends a new range, with no rows selected yet, for the files that were being read when mark was saved.
// from is the first row of the range.
func (b *backlogBuilder) startRange(mark bookmark.Bookmark, from bookmark.FileRow) {
	r := b.set.fileRangeAt(b.oldBacklog, b.numLanes, mark.Lane, mark.Position)
	// The size of a window depends on PackedLength (the tokens per packed row), so a range stores the value that its
	// windows were first read with. A range that already selects rows got that value from an earlier change.
	if !r.SelectsRows() {
		r.PackedLength = mark.PackedLength
	}
	r.From = from
	r.Windows = nil
	b.ranges = append(b.ranges, r)
	b.lastStart = mark.Position
}

package stream

import "github.com/shardfeed/shardfeed/pipeline/internal/bookmark"

// This file computes where a lane (one of a stream's parallel readers) restarts when a run resumes with a change,
// such as a new transform.
//
// A lane reads input rows from files, shuffles them one window at a time, and turns them into numbered output rows.
// The saved state has a bookmark for each chunk of output rows (a section) that training was in.
//
// For example, a section has output rows 5 to 8, of which 5 and 7 were delivered. The Record in its bookmark lists
// 6 and 8 in Pending, and the input rows that they were made from in Windows. Those input rows become the lane's
// backlog: file ranges that it reads before it returns to its regular files. The new output rows are numbered from
// 6 on, and skip the used number 7.

// restartPlan describes how a lane continues after a change.
type restartPlan struct {
	backlog    bookmark.Backlog
	firstRow   int             // the number of the lane's first new output row
	totalDrops bookmark.Losses // the documents that the lane has lost during the whole run
	newDrops   bookmark.Losses // the part of losses that this restart causes: pending documents that no record lists
	// skippedSteps reports whether the program has skipped training steps whose rows are still pending.
	// After the change, those steps contain different documents, so the user gets a warning.
	skippedSteps bool
}

// toBookmark returns a bookmark without rows that makes l continue as r describes.
func (r restartPlan) toBookmark(l *lane) bookmark.Bookmark {
	mark := l.newBookmark()
	mark.Position = r.backlog.Start(0)
	mark.FirstRow = r.firstRow
	mark.Passed = r.firstRow
	mark.EarlierLosses = r.totalDrops
	mark.Backlog = &r.backlog
	return mark
}

// planExactRestart builds a lane's restart from its bookmarks. numLanes is the number of lanes when they were saved.
func (set *laneSet) planExactRestart(numLanes int, marks bookmark.List) restartPlan {
	saved := newSavedLane(marks)
	last := saved.last
	if !last.HasRows() { // the lane has delivered nothing since its previous restart, which is therefore still valid
		backlog := saved.backlog.After(last.Position)
		backlog.UsedNumbers = saved.backlog.UsedNumbers // After does not copy them
		return restartPlan{backlog: backlog, firstRow: last.FirstRow, totalDrops: last.EarlierLosses}
	}
	r := restartPlan{firstRow: saved.firstPendingRow(), newDrops: saved.omittedDocuments()}
	r.totalDrops = last.TotalLosses().Plus(r.newDrops)
	r.totalDrops.TooLong = max(0, r.totalDrops.TooLong-saved.countOverlongRereads())

	// The new backlog has the pending rows, followed by whatever the lane had left of an earlier backlog. The lane then
	// continues with its regular files.
	r.backlog = saved.backlog.After(positionAfterWindow(last))
	r.backlog.Ranges = append(saved.pendingRanges(set, numLanes), r.backlog.Ranges...)
	r.backlog.UsedNumbers = saved.usedRowNumbers().Within(r.firstRow, bookmark.NoLimit)

	// If training has moved past a row that was never delivered, the program must have skipped that row's step.
	passedButUndelivered := r.backlog.UsedNumbers.Gaps(r.firstRow, saved.passed)
	r.skippedSteps = len(passedButUndelivered) > 0
	return r
}

// positionAfterWindow returns the position in the files that follows the last window of a bookmark's section.
func positionAfterWindow(mark bookmark.Bookmark) bookmark.Position {
	end := mark.WindowEnd
	if !mark.HasWindowEnd() { // v0.2.0 did not save it, so continue with the next file
		end.File = mark.File + 1
	}
	return bookmark.Position{RangesLeft: mark.RangesLeft, Pass: mark.Pass, File: end.File, Row: end.Row}
}

// savedLane is the saved state of one lane. A bookmark's Record may be nil. It is then unknown which of the section's
// rows are pending, so the methods below skip that section, and omittedDocuments counts it as lost.
type savedLane struct {
	passed     int               // training had received or skipped all output rows below this number
	unfinished bookmark.List     // the bookmarks that have output rows numbered passed or higher
	last       bookmark.Bookmark // the last bookmark, finished or not
	backlog    bookmark.Backlog  // the backlog from an earlier change; usually empty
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
	// Start at the row that training had reached, but not beyond the last bookmark. A record may list an earlier
	// pending row, whose step was skipped.
	first := min(saved.passed, saved.last.End())
	for _, mark := range saved.unfinished {
		if mark.Record != nil && len(mark.Record.Pending) > 0 {
			firstInChunk := mark.Record.Pending[0].First // Pending has ranges of output rows
			first = min(first, firstInChunk)
		}
	}
	return first
}

// usedRowNumbers returns the numbers of the output rows that were delivered, and that new rows must not reuse.
func (saved savedLane) usedRowNumbers() bookmark.IntSet {
	used := saved.backlog.UsedNumbers
	for _, mark := range saved.unfinished {
		if mark.Record != nil {
			delivered := mark.Record.Pending.Gaps(mark.FirstRow, mark.End())
			used = used.Union(delivered)
		}
	}
	return used
}

// omittedDocuments counts the pending documents that are lost, because no record lists their input rows.
//
// A section without a bookmark or a record loses all its remaining rows, since it is unknown which of them were
// delivered. The size of such a loss is unknown too, so it adds 1 to UncountedSkips.
func (saved savedLane) omittedDocuments() (omitted bookmark.Losses) {
	previousEnd := saved.passed
	for _, mark := range saved.unfinished {
		followsMissingBookmark := mark.FirstRow > previousEnd
		if followsMissingBookmark || mark.Record == nil {
			omitted.UncountedSkips++
		}
		if mark.Record != nil {
			omitted = omitted.Plus(mark.Record.Omitted)
		}
		previousEnd = mark.End()
	}
	// Even if the last section is finished, its window may have further rows that its record fails to list.
	lastIsFinished := saved.last.End() <= saved.passed
	if lastIsFinished && saved.last.Record != nil {
		omitted.UncountedSkips += saved.last.Record.Omitted.UncountedSkips
	}
	return omitted
}

// countOverlongRereads returns how many documents the unfinished sections dropped for being longer than a packed row. The
// lane will read and count them again, so the restart subtracts them.
func (saved savedLane) countOverlongRereads() (n int) {
	for _, mark := range saved.unfinished {
		if willBeReread := mark.Record != nil && len(mark.Record.Windows) > 0; willBeReread {
			n += mark.SectionLosses.TooLong
		}
	}
	return n
}

// pendingRanges returns the pending input rows of each unfinished section, followed by the rows of the last window
// that no section had reached.
func (saved savedLane) pendingRanges(set *laneSet, numLanes int) []bookmark.FileRange {
	b := backlogBuilder{set: set, numLanes: numLanes, oldBacklog: saved.backlog}
	for _, mark := range saved.unfinished {
		if mark.Record != nil {
			b.add(mark, mark.Record.Windows)
		}
	}
	if saved.last.Record != nil {
		b.add(saved.last, saved.last.Record.RestOfWindow)
	}
	return b.ranges
}

// backlogBuilder collects pending rows into the file ranges of a new backlog.
type backlogBuilder struct {
	set        *laneSet
	numLanes   int              // the number of lanes when the bookmarks were saved
	oldBacklog bookmark.Backlog // the lane's backlog at that time

	ranges    []bookmark.FileRange
	lastStart bookmark.Position // the position of the section that started the last range
}

// add appends the input rows that windows selects from a bookmark's section. A range refers to a single list of files,
// so a section that was read from a different list starts a new range.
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

// startRange appends a copy of the range that a bookmark's section was read from, with no rows selected yet.
func (b *backlogBuilder) startRange(mark bookmark.Bookmark, from bookmark.FileRow) {
	r := b.set.rangeAt(b.oldBacklog, b.numLanes, mark.Lane, mark.Position)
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

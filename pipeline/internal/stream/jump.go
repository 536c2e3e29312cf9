package stream

import "github.com/shardfeed/shardfeed/pipeline/internal/bookmark"

// This file computes where a lane (one of a stream's independent sequences of rows) restarts when a run
// resumes with a change, such as a new transform.
//
// The saved state has a bookmark for each chunk of output rows (a section) that was being delivered. A
// bookmark's record lists the input rows that were still pending, for each shuffle window. These rows become
// the lane's backlog: a list of file ranges (stretches) that it reads before it returns to its regular files.

// jump describes how a lane restarts after a change: it reads the backlog, and continues its row numbering.
type jump struct {
	bookmark.Backlog
	before  int             // the number of the lane's first row after the jump
	losses  bookmark.Losses // the documents that the lane has lost during the whole run
	omitted bookmark.Losses // the part of losses that this jump causes: pending documents that no record lists
	// skipped reports whether the program has skipped training steps whose rows the records still list as pending.
	// After the change, those steps contain different documents, so the user gets a warning.
	skipped bool
}

// bookmark returns the bookmark without rows that stands for the jump in a lane.
func (j jump) bookmark(l *lane) bookmark.Bookmark {
	mark := l.startMark()
	mark.Position = j.Backlog.Start(0)
	mark.Before = j.before
	mark.Passed = j.before
	mark.Losses = j.losses
	mark.Backlog = &j.Backlog
	return mark
}

// jumpFrom builds a lane's jump from the records of its bookmarks. lanes is the number of lanes when they
// were saved. The new backlog has, in this order:
//
//   - the pending stored rows of each bookmarked section,
//   - the rows of the last window that no section had reached,
//   - the rest of the old backlog, if the lane was still reading one.
//
// The lane then continues after its last window. If a section has no record, its remaining rows are left
// out, because it is unknown which of them were delivered.
//
// For example, a section has rows 5 to 8 (its Before is 5, and its End is 9), of which 5 and 7 were delivered.
// The backlog gets the input rows behind 6 and 8. Numbering restarts at 6, and skips 7, which is called a hole.
func (o *order) jumpFrom(lanes int, marks bookmark.List) jump {
	oldBacklog := marks.Backlog()
	last := marks[len(marks)-1]
	// If the lane has delivered nothing since its last jump, that jump is still valid.
	if last.IsJump() {
		j := jump{Backlog: oldBacklog.After(last.Position), before: last.Before, losses: last.Losses}
		j.Holes = oldBacklog.Holes
		return j
	}
	// Training has moved past all rows below passed. Later rows are pending, except those delivered out of order.
	passed := 0
	for _, mark := range marks {
		passed = max(passed, mark.Passed)
	}
	j := jump{
		before: min(passed, last.End()),          // the loop lowers it if an earlier row is pending
		losses: last.Losses.Plus(last.OwnLosses), // the losses before the last section, and those in it
	}
	leftovers := stretchBuilder{order: o, lanes: lanes, oldBacklog: oldBacklog}
	holes := oldBacklog.Holes // row numbers that were already delivered, and must not be reused
	coveredEnd := passed      // the end of the rows that the bookmarks so far account for
	for _, mark := range marks {
		if mark.End() <= passed || mark.IsJump() {
			continue // nothing is pending
		}
		record := mark.Record
		followsMissingBookmark := mark.Before > coveredEnd
		if followsMissingBookmark || record == nil {
			j.omitted.Uncounted++ // an unknown number of documents is lost
		}
		coveredEnd = mark.End()
		if record == nil {
			continue
		}
		leftovers.add(mark, record.Windows)
		j.omitted = j.omitted.Plus(record.Omitted)
		if len(record.Windows) > 0 { // the lane will read and count the overlong documents again
			j.losses.TooLong -= mark.OwnLosses.TooLong
		}
		delivered := record.Pending.Gaps(mark.Before, mark.End()) // the section's rows that are not pending
		holes = holes.Union(delivered)
		if len(record.Pending) > 0 {
			j.before = min(j.before, record.Pending[0].First)
		}
	}

	// Add the rows of the last window that no section had reached.
	if last.Record != nil {
		leftovers.add(last, last.Record.Later)
		// If the record cannot list those rows, it reports a loss of unknown size. The loop above has counted that
		// loss, unless it skipped the section because nothing in it was pending.
		if last.End() <= passed {
			j.omitted.Uncounted += last.Record.Omitted.Uncounted
		}
	}
	j.losses = j.losses.Plus(j.omitted)
	j.losses.TooLong = max(0, j.losses.TooLong)

	// After the leftovers, the lane continues at the end of its last window.
	j.Backlog = oldBacklog.After(positionAfterWindow(last))
	j.Stretches = append(leftovers.stretches, j.Stretches...)
	j.Holes = holes.Within(j.before, bookmark.Samples) // all holes from j.before on
	// Rows below passed are normally delivered. Any that are not must belong to skipped steps.
	passedButUndelivered := j.Holes.Gaps(j.before, passed)
	j.skipped = len(passedButUndelivered) > 0
	return j
}

// positionAfterWindow returns the position in the files that follows the last window of a bookmark's section.
func positionAfterWindow(mark bookmark.Bookmark) bookmark.Position {
	until := mark.Until
	if !mark.HasWindowEnd() { // v0.2.0 did not store it, so continue with the next file
		until.File = mark.File + 1
	}
	return bookmark.Position{Stretch: mark.Stretch, Pass: mark.Pass, File: until.File, Row: until.Row}
}

// stretchBuilder collects pending rows into the stretches of a new backlog.
type stretchBuilder struct {
	order      *order
	lanes      int              // the number of lanes when the bookmarks were saved
	oldBacklog bookmark.Backlog // the lane's backlog at that time

	stretches []bookmark.Stretch
	lastStart bookmark.Position // the position of the section that started the last stretch
}

// add appends the selected rows of a bookmark's section. A stretch refers to a single list of files, so a
// section that was read from a different list starts a new stretch.
func (b *stretchBuilder) add(mark bookmark.Bookmark, windows []bookmark.Selection) {
	if len(windows) == 0 {
		return
	}
	sameFiles := b.lastStart.Stretch == mark.Stretch && b.lastStart.Pass == mark.Pass
	if len(b.stretches) == 0 || !sameFiles {
		b.lastStart = mark.Position
		// Copy the stretch that the section was read from, and restrict it to the selected rows.
		stretch := b.order.stretchAt(b.oldBacklog, b.lanes, mark.Lane, mark.Position)
		// Rereading the same windows requires the packed length that they were first read with. A stretch that
		// already selects rows has that length from an earlier change.
		if !stretch.SelectsRows() {
			stretch.Length = mark.Length
		}
		stretch.From = windows[0].Start()
		stretch.Windows = nil
		b.stretches = append(b.stretches, stretch)
	}
	last := &b.stretches[len(b.stretches)-1]
	for _, w := range windows {
		last.Windows = bookmark.AppendSelection(last.Windows, w)
	}
}

package stream

import "github.com/shardfeed/shardfeed/pipeline/internal/bookmark"

// jump says how a lane continues after a change. The lane can't make its old rows again. Instead it reads
// the backlog, and numbers the resulting rows from before on.
type jump struct {
	bookmark.Backlog
	before  int             // the number of the lane's first row after the jump
	losses  bookmark.Losses // all documents that the lane has left out so far
	omitted bookmark.Losses // the part of losses that this jump leaves out, since no record names it
	// skipped says that the program has skipped steps whose rows the records still list as pending. Those
	// steps now drop different documents, so the user gets a warning.
	skipped bool
}

// bookmark returns the bookmark without rows that stands for the jump in a lane.
func (j jump) bookmark(l *lane) bookmark.Bookmark {
	mark := l.startMark()
	mark.Position = j.Start(0)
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
func (o *order) jumpFrom(lanes int, marks bookmark.List) jump {
	oldBacklog, last := marks.Backlog(), marks[len(marks)-1]
	// If the lane has delivered nothing since its last jump, that jump still holds.
	if last.IsJump() {
		j := jump{Backlog: oldBacklog.After(last.Position), before: last.Before, losses: last.Losses}
		j.Holes = oldBacklog.Holes
		return j
	}
	passed := 0
	for _, mark := range marks {
		passed = max(passed, mark.Passed)
	}
	j := jump{before: min(passed, last.End()), losses: last.Losses.Plus(last.OwnLosses)}
	var leftovers []bookmark.Stretch
	var from bookmark.Position // tells the stretch and the pass of the last leftover
	// addLeftover appends pending rows to the new backlog. A stretch refers to one list of files, so a
	// section from another pass or stretch begins a new one.
	addLeftover := func(mark bookmark.Bookmark, windows []bookmark.Selection) {
		if len(windows) == 0 {
			return
		}
		if len(leftovers) == 0 || from.Stretch != mark.Stretch || from.Pass != mark.Pass {
			from = mark.Position
			s := o.stretchAt(oldBacklog, lanes, mark.Lane, from)
			if s.Windows == nil {
				s.Length = mark.Length
			}
			s.From, s.Windows = windows[0].Start(), nil
			leftovers = append(leftovers, s)
		}
		s := &leftovers[len(leftovers)-1]
		for _, w := range windows {
			s.Windows = bookmark.AppendSelection(s.Windows, w)
		}
	}
	holes := oldBacklog.Holes
	coveredEnd := passed // a bookmark that begins after this row shows that one is missing
	for _, mark := range marks {
		if mark.End() <= passed || mark.IsJump() {
			continue
		}
		if mark.Before > coveredEnd || mark.Record == nil {
			j.omitted.Uncounted++
		}
		coveredEnd = mark.End()
		if r := mark.Record; r != nil {
			addLeftover(mark, r.Windows)
			j.omitted = j.omitted.Plus(r.Omitted)
			if len(r.Windows) > 0 { // the lane will read and count these documents again
				j.losses.TooLong -= mark.OwnLosses.TooLong
			}
			// The section's delivered rows have used up their numbers, so they become holes.
			holes = holes.Union(r.Pending.Gaps(mark.Before, mark.End()))
			if len(r.Pending) > 0 {
				j.before = min(j.before, r.Pending[0].First)
			}
		}
	}
	if last.Record != nil {
		addLeftover(last, last.Record.Later)
	}
	if last.Record != nil && last.End() <= passed { // the rest of its window may be unknown
		j.omitted.Uncounted += last.Record.Omitted.Uncounted
	}
	j.losses = j.losses.Plus(j.omitted)
	j.losses.TooLong = max(0, j.losses.TooLong)
	// After the leftovers, the lane continues at the end of its last window.
	until := last.Until
	if until == (bookmark.FileRow{}) { // a short bookmark lacks the end of its window
		until.File = last.File + 1
	}
	j.Backlog = oldBacklog.After(bookmark.Position{Stretch: last.Stretch, Pass: last.Pass, File: until.File, Row: until.Row})
	j.Stretches = append(leftovers, j.Stretches...)
	j.Holes = holes.Within(j.before, bookmark.Samples)
	j.skipped = len(j.Holes.Gaps(j.before, passed)) > 0
	return j
}

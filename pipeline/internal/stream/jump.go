package stream

import "github.com/shardfeed/shardfeed/pipeline/internal/bookmark"

// jump says how a lane goes on after a change.
type jump struct {
	bookmark.Backlog
	before  int // the row of the lane that comes first
	losses  bookmark.Losses
	omitted bookmark.Losses // the part of losses that this jump leaves out, since no record names it
	// skipped says that skipped steps have had rows beyond those that the records know as gone.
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

// jumpFrom returns the jump that goes on with all that a lane hasn't delivered, according to the records of
// its bookmarks. lanes is the number of lanes. Where a record is missing, the rest of that section is left out.
func (o *order) jumpFrom(lanes int, marks bookmark.List) jump {
	old, last := marks.Backlog(), marks[len(marks)-1]
	if last.IsJump() {
		j := jump{Backlog: old.After(last.Position), before: last.Before, losses: last.Losses}
		j.Holes = old.Holes
		return j
	}
	passed := 0
	for _, mark := range marks {
		passed = max(passed, mark.Passed)
	}
	j := jump{before: min(passed, last.End()), losses: last.Losses.Plus(last.OwnLosses)}
	var leftovers []bookmark.Stretch
	var from bookmark.Position // of the last of the leftovers
	add := func(mark bookmark.Bookmark, windows []bookmark.Selection) {
		if len(windows) == 0 {
			return
		}
		if len(leftovers) == 0 || from.Stretch != mark.Stretch || from.Pass != mark.Pass {
			from = mark.Position
			s := o.stretchAt(old, lanes, mark.Lane, from)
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
	holes := old.Holes
	known := passed // the rows before it are accounted for
	for _, mark := range marks {
		if mark.End() <= passed || mark.IsJump() {
			continue
		}
		if mark.Before > known || mark.Record == nil {
			j.omitted.Uncounted++
		}
		known = mark.End()
		if r := mark.Record; r != nil {
			add(mark, r.Windows)
			j.omitted = j.omitted.Plus(r.Omitted)
			if len(r.Windows) > 0 { // they are met again
				j.losses.TooLong -= mark.OwnLosses.TooLong
			}
			holes = holes.Union(r.Pending.Gaps(mark.Before, mark.End()))
			if len(r.Pending) > 0 {
				j.before = min(j.before, r.Pending[0].First)
			}
		}
	}
	if last.Record != nil {
		add(last, last.Record.Later)
	}
	if last.Record != nil && last.End() <= passed { // the rest of its window may be unknown
		j.omitted.Uncounted += last.Record.Omitted.Uncounted
	}
	j.losses = j.losses.Plus(j.omitted)
	j.losses.TooLong = max(0, j.losses.TooLong)
	until := last.Until
	if until == (bookmark.FileRow{}) { // a short bookmark doesn't say where its window ends
		until.File = last.File + 1
	}
	j.Backlog = old.After(bookmark.Position{Stretch: last.Stretch, Pass: last.Pass, File: until.File, Row: until.Row})
	j.Stretches = append(leftovers, j.Stretches...)
	j.Holes = holes.Within(j.before, bookmark.Samples)
	j.skipped = len(j.Holes.Gaps(j.before, passed)) > 0
	return j
}

package stream

// jump says how a lane goes on after a change.
type jump struct {
	backlog
	before  int // the row of the lane that comes first
	losses  losses
	omitted losses // the part of losses that this jump leaves out, since no record names it
	// skipped says that skipped steps have had rows beyond those that the records know as gone.
	skipped bool
}

// bookmark returns the bookmark without rows that stands for the jump in a lane.
func (j jump) bookmark(l *lane) Bookmark {
	mark := l.startMark()
	mark.readPosition = j.start(0)
	mark.before = j.before
	mark.passed = j.before
	mark.losses = j.losses
	mark.backlog = &j.backlog
	return mark
}

// jumpFrom returns the jump that goes on with all that a lane hasn't delivered, according to the records of
// its bookmarks. lanes is the number of lanes. Where a record is missing, the rest of that section is left out.
func (o *order) jumpFrom(lanes int, marks bookmarks) jump {
	old, last := marks.backlog(), marks[len(marks)-1]
	if last.isJump() {
		j := jump{backlog: old.after(last.readPosition), before: last.before, losses: last.losses}
		j.holes = old.holes
		return j
	}
	passed := 0
	for _, mark := range marks {
		passed = max(passed, mark.passed)
	}
	j := jump{before: min(passed, last.end()), losses: last.losses.plus(last.ownLosses)}
	var leftovers []stretch
	var from readPosition // of the last of the leftovers
	add := func(mark Bookmark, windows []selection) {
		if len(windows) == 0 {
			return
		}
		if len(leftovers) == 0 || from.stretch != mark.stretch || from.pass != mark.pass {
			from = mark.readPosition
			s := old.stretchAt(o, lanes, mark.lane, from)
			if s.windows == nil {
				s.length = mark.length
			}
			s.from, s.windows = windows[0].start(), nil
			leftovers = append(leftovers, s)
		}
		s := &leftovers[len(leftovers)-1]
		for _, w := range windows {
			s.windows = appendSelection(s.windows, w)
		}
	}
	holes := old.holes
	known := passed // the rows before it are accounted for
	for _, mark := range marks {
		if mark.end() <= passed || mark.isJump() {
			continue
		}
		if mark.before > known || mark.record == nil {
			j.omitted.uncounted++
		}
		known = mark.end()
		if r := mark.record; r != nil {
			add(mark, r.windows)
			j.omitted = j.omitted.plus(r.omitted)
			if len(r.windows) > 0 { // they are met again
				j.losses.tooLong -= mark.ownLosses.tooLong
			}
			holes = holes.union(r.pending.gaps(mark.before, mark.end()))
			if len(r.pending) > 0 {
				j.before = min(j.before, r.pending[0].first)
			}
		}
	}
	if last.record != nil {
		add(last, last.record.later)
	}
	if last.record != nil && last.end() <= passed { // the rest of its window may be unknown
		j.omitted.uncounted += last.record.omitted.uncounted
	}
	j.losses = j.losses.plus(j.omitted)
	j.losses.tooLong = max(0, j.losses.tooLong)
	until := last.until
	if until == (fileRow{}) { // a short bookmark doesn't say where its window ends
		until.file = last.file + 1
	}
	j.backlog = old.after(readPosition{stretch: last.stretch, pass: last.pass, file: until.file, row: until.row})
	j.stretches = append(leftovers, j.stretches...)
	j.holes = holes.within(j.before, Samples)
	j.skipped = len(j.holes.gaps(j.before, passed)) > 0
	return j
}

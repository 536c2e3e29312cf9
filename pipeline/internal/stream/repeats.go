package stream

import (
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file only warns, and changes no row.
//
// Files are dealt by their bytes, so only reading shows whether a filter or the sizes of rows make
// the groups uneven. A lane whose group gives few rows begins its next pass early, and repeats rows
// that another lane has given. Each production counts the rows of its current pass in a
// passCounter, and groupYields compares these counts. A lane reads another group in each pass, so
// even a rank with one lane can compare groups.

const (
	// unevenCounts is the ratio between the rows of two groups at which the smaller has 80 % of their mean.
	unevenCounts = 1.5
	// unevenEstimates replaces unevenCounts while the rows are estimated from a part of the files.
	unevenEstimates = 2
	// significantRows is the number of rows from which a difference is more than chance.
	significantRows = 100
	// typicalPart limits how far an estimate extrapolates: the bytes read stand for at most so many
	// times as many stored bytes.
	typicalPart = 8
)

// groupYield is the number of rows that a group of files has given in one pass, so far.
type groupYield struct {
	stored int64 // the bytes of the group's files

	rows  int     // of the sections that the production has made
	size  int64   // the decoded bytes that were read for them
	share float64 // the fraction of the group for which they are representative, up to 1

	least    int  // a lower bound for the rows of the whole group
	complete bool // whether least is also an upper bound
}

// isFarBelow reports whether y gives far fewer rows than another group, for the same bytes.
func (y groupYield) isFarBelow(other groupYield) bool {
	if y.complete && other.least >= significantRows {
		expected := float64(y.least) * float64(other.stored) / float64(y.stored)
		if float64(other.least) >= unevenCounts*expected+significantRows/4 {
			return true
		}
	}
	if y.size == 0 || other.size == 0 || other.rows < significantRows/3 {
		return false
	}
	low := float64(y.rows) / float64(y.size)
	high := float64(other.rows) / float64(other.size)
	if high*float64(y.size) < significantRows {
		return false
	}
	mean := (y.share*low + other.share*high) / (y.share + other.share) // is assumed for the rest of each group
	low = mean + y.share*(low-mean)
	high = mean + other.share*(high-mean)
	return high >= unevenEstimates*low
}

// groupYields compares the groups that the lanes of a rank have read.
type groupYields struct {
	mu     sync.Mutex
	groups map[int]groupYield // the latest, unless an earlier one is complete
	warned bool
}

// record takes note of a group. It reports whether that shows for the first time that the groups are uneven.
func (all *groupYields) record(group int, y groupYield) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.warned || all.groups[group].complete {
		return false
	}
	if all.groups == nil {
		all.groups = map[int]groupYield{}
	}
	all.groups[group] = y
	for number, other := range all.groups {
		if number != group && (y.isFarBelow(other) || other.isFarBelow(y)) {
			all.warned = true
		}
	}
	return all.warned
}

// passCounter counts the rows of the pass that a production is in. The zero value has seen no
// section.
type passCounter struct {
	groupYield
	from      bookmark.Position // of the first section
	before    int               // the rows of the lane before that section
	starts    []int64           // see order.startsAmong
	fromStart bool              // whether least counts from the start of the pass
	recorded  int64             // the size at the last comparison
}

// count adds the next section of a production to its passCounter, and warns if the groups are uneven.
func (l *lane) count(t *passCounter, sec *laneSection) {
	if l.order.Lanes == 1 || sec.Stretch > 0 {
		return
	}
	if running := t.starts != nil; !running || sec.Pass != t.from.Pass {
		if running {
			t.complete = t.fromStart
			l.compareGroups(t)
		}
		*t = passCounter{from: sec.Position, before: sec.before, starts: l.order.startsAmong(l.order.Lanes, l.number, sec.Pass)}
		t.stored = t.starts[len(t.starts)-1]
		t.fromStart = running
		if sec.Pass == 0 && !l.order.changed.Load() { // so the rows before a resume count too
			t.fromStart = true
			t.before = 0
		}
	}
	t.rows += sec.rows()
	t.size += sec.size
	t.least = sec.end() - t.before
	opened := t.starts[sec.until.File+1] - t.starts[t.from.File]
	t.share = float64(min(opened, typicalPart*t.size)) / float64(t.stored)
	if t.size > t.recorded+t.recorded/16 { // not for each section, since it visits all groups
		l.compareGroups(t)
	}
}

func (l *lane) compareGroups(t *passCounter) {
	t.recorded = t.size
	if l.order.groupYields.record((l.number+t.from.Pass)%l.order.Lanes, t.groupYield) {
		l.stream.warnOfRepeats()
	}
}

// CompareBookmarks warns if the bookmarks show that a lane has got through its files far sooner than
// another. After a resume from the states of all ranks, they cover the lanes of the other ranks too.
func (s *Stream) CompareBookmarks() {
	o := s.order.Load()
	var all groupYields
	for _, l := range o.lanes {
		l.mu.Lock()
		mark, ok := l.marks.At(bookmark.Samples)
		l.mu.Unlock()
		if !ok || mark.Until == (bookmark.FileRow{}) || mark.Stretch > 0 || mark.Deal > 0 {
			continue
		}
		starts := o.startsAmong(o.Lanes, l.number, mark.Pass)
		if max(mark.File, mark.Until.File)+1 >= len(starts) {
			continue
		}
		// The first and the last file of the bookmark's window bound the bytes that the lane has read.
		passed := int64(mark.Pass) * starts[len(starts)-1]
		atLeast := groupYield{stored: passed + starts[mark.Until.File+1], least: mark.End()}
		atMost := groupYield{stored: passed + starts[mark.File], least: mark.Before, complete: true}
		if all.record(2*l.number, atLeast) || atMost.stored > 0 && all.record(2*l.number+1, atMost) {
			s.warnOfRepeats()
			return
		}
	}
}

func (s *Stream) warnOfRepeats() {
	s.Options.Warn(fmt.Sprintf("%s: one lane gets far fewer rows from a pass than another, so some rows come again long before all have come: files of one size differ much in their rows. In the long run all rows come equally often. To even that out sooner in a new run, use fewer Streaming.Lanes", s.name))
}

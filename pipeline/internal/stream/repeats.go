package stream

import (
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file warns if some rows will repeat long before others are read. It changes no row.
//
// Files are dealt by their bytes, so only reading shows whether a filter or the sizes of rows make the
// groups uneven. A lane whose group gives few rows begins its next pass early, and repeats rows that
// another lane has delivered. Each production counts the rows of its current pass in a passCounter, and
// groupYields compares these counts. A lane reads another group in each pass, so even a rank with one lane
// can compare groups.

const (
	// unevenCounts is the ratio between the rows of two groups that causes the warning. With 100 and 150 rows,
	// the smaller group has 80 % of their mean.
	unevenCounts = 1.5
	// unevenEstimates replaces unevenCounts while the rows are estimated from a part of the files.
	unevenEstimates = 2
	// significantRows is the least number of rows to compare. Smaller counts may differ by chance.
	significantRows = 100
	// typicalPart limits how far an estimate extrapolates: 1 MB that was read is taken as typical of at most 8
	// MB of the files.
	typicalPart = 8
)

// groupYield is the number of rows that a group of files has given in one pass, so far.
type groupYield struct {
	stored int64 // the bytes of the group's files

	rows  int     // the rows that the production has made in this pass
	size  int64   // the decoded bytes that were read for them
	share float64 // the fraction of the group that these rows represent, up to 1

	least    int  // a lower bound for the rows of the whole group
	complete bool // whether the pass has ended, so that least is the exact count
}

// isFarBelow reports whether y gives far fewer rows per byte than another group. If y is complete, it
// first compares the counts. It then compares estimates from the parts read so far, which must differ by
// more.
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
	mean := (y.share*low + other.share*high) / (y.share + other.share) // assume this rate for the unread part of each group
	low = mean + y.share*(low-mean)
	high = mean + other.share*(high-mean)
	return high >= unevenEstimates*low
}

// groupYields compares the groups that the lanes of a rank have read.
type groupYields struct {
	mu     sync.Mutex
	groups map[int]groupYield // each group's latest yield; a complete one is never replaced
	warned bool
}

// record stores the yield of a group, and compares it with the others. It returns true only the first time
// that it finds them uneven.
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
	from      bookmark.Position // the position of the first counted section
	before    int               // the rows of the lane before that section
	starts    []int64           // see order.startsAmong
	fromStart bool              // whether least counts from the start of the pass
	recorded  int64             // the size at the last comparison
}

// count adds the next section of a production to its passCounter, and warns if the groups are uneven.
func (l *lane) count(counter *passCounter, sec *laneSection) {
	if l.order.Lanes == 1 || sec.Stretch > 0 {
		return
	}
	if running := counter.starts != nil; !running || sec.Pass != counter.from.Pass {
		if running {
			counter.complete = counter.fromStart
			l.compareGroups(counter)
		}
		*counter = passCounter{from: sec.Position, before: sec.before, starts: l.order.startsAmong(l.order.Lanes, l.number, sec.Pass)}
		counter.stored = counter.starts[len(counter.starts)-1]
		counter.fromStart = running
		if sec.Pass == 0 && !l.order.changed.Load() { // so the rows before a resume count too
			counter.fromStart = true
			counter.before = 0
		}
	}
	counter.rows += sec.rows()
	counter.size += sec.size
	counter.least = sec.end() - counter.before
	opened := counter.starts[sec.until.File+1] - counter.starts[counter.from.File]
	counter.share = float64(min(opened, typicalPart*counter.size)) / float64(counter.stored)
	if counter.size > counter.recorded+counter.recorded/16 { // a comparison visits all groups, so wait until size has grown by a sixteenth
		l.compareGroups(counter)
	}
}

func (l *lane) compareGroups(counter *passCounter) {
	counter.recorded = counter.size
	if l.order.groupYields.record((l.number+counter.from.Pass)%l.order.Lanes, counter.groupYield) {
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
		// They give a lower and an upper bound for the lane's rows per byte, which are recorded as two groups.
		// Only the upper bound is marked complete, so the warning needs one lane's upper bound to be far below
		// another's lower bound.
		atLeast := groupYield{stored: passed + starts[mark.Until.File+1], least: mark.End()}
		atMost := groupYield{stored: passed + starts[mark.File], least: mark.Before, complete: true}
		if all.record(2*l.number, atLeast) || atMost.stored > 0 && all.record(2*l.number+1, atMost) {
			s.warnOfRepeats()
			return
		}
	}
}

func (s *Stream) warnOfRepeats() {
	s.Options.Warn(fmt.Sprintf("%s: files of similar size produce very different numbers of rows, "+
		"so some rows will be repeated long before all rows have been read. Over a long run, "+
		"all rows are still read equally often. To reduce early repeats, start a new run with a lower Streaming.Lanes",
		s.name))
}

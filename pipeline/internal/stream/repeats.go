package stream

import (
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file warns if some rows will be repeated long before others are read. It does not affect the output.
//
// The files of a stream are divided into groups of about equal bytes. Each lane (an independent sequence of
// rows) reads one group per pass, and then moves on to the next group. All lanes deliver rows at the same
// rate. So if a group yields few rows, for example because of a filter, its lane moves on early, and repeats
// rows that another lane has delivered.
//
// To detect this, each lane counts the rows of its current pass in a passCounter, and groupYields compares the counts.

const (
	// unevenCounts is the ratio between the rows of two groups that causes the warning. With 100 and 150 rows,
	// the smaller group has 80 % of their mean.
	unevenCounts = 1.5
	// unevenEstimates replaces unevenCounts while the rows are estimated from a part of the files.
	unevenEstimates = 2
	// significantRows is the least number of rows to compare. Smaller counts may differ by chance.
	significantRows = 100
	// maxExtrapolation limits how far an estimate extrapolates: 1 MB that was read is taken as typical of at most 8
	// MB of the files.
	maxExtrapolation = 8
)

// groupYield is the number of rows that a group of files has given in one pass, so far.
//
// Yields are compared in two ways. Once a group has been read completely, its exact count is used. To warn
// sooner, the rows per byte are also estimated from the part that has been read.
type groupYield struct {
	storedBytes int64 // the size of the group's files

	// These fields are for the estimate.
	rows         int     // the rows produced in this pass since the lane last started reading, as on a resume
	decodedBytes int64   // the size of the input that was read for them
	share        float64 // the fraction of the group's bytes that is assumed to yield rows at this rate, up to 1

	// These fields are for the exact count.
	minRows  int  // the rows known so far; unlike rows, it may include those from before a resume
	complete bool // whether the pass has ended, so that minRows is the exact count
}

// isFarBelow reports whether y yields far fewer rows per byte than the other group.
func (y groupYield) isFarBelow(other groupYield) bool {
	return y.countIsFarBelow(other) || y.estimateIsFarBelow(other)
}

// countIsFarBelow compares the final row count of y, if known, with the rows that other has yielded so far.
func (y groupYield) countIsFarBelow(other groupYield) bool {
	if !y.complete || other.minRows < significantRows {
		return false
	}
	const noiseMargin = significantRows / 4
	expected := float64(y.minRows) * float64(other.storedBytes) / float64(y.storedBytes) // other's rows at the rate of y
	return float64(other.minRows) >= unevenCounts*expected+noiseMargin
}

// estimateIsFarBelow compares the rows per byte of both groups, as estimated from the parts read so far.
func (y groupYield) estimateIsFarBelow(other groupYield) bool {
	if y.decodedBytes == 0 || other.decodedBytes == 0 {
		return false
	}
	rate := float64(y.rows) / float64(y.decodedBytes)
	otherRate := float64(other.rows) / float64(other.decodedBytes)
	expected := otherRate * float64(y.decodedBytes) // the rows of y at the rate of other
	if other.rows < significantRows/3 || expected < significantRows {
		return false
	}
	// To be conservative, apply each group's rate only to its share, and assume the mean rate for the rest. That
	// moves the rate toward the mean: with a mean of 10 and a share of 0.25, a rate of 2 becomes 10 + 0.25*(2-10) = 8.
	mean := (y.share*rate + other.share*otherRate) / (y.share + other.share)
	rate = mean + y.share*(rate-mean)
	otherRate = mean + other.share*(otherRate-mean)
	return otherRate >= unevenEstimates*rate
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

// passCounter counts the rows of a lane's current pass, one section (chunk of rows) at a time. The zero value
// is ready to use.
type passCounter struct {
	groupYield
	from          bookmark.Position // the position of the first counted section
	before        int               // the row of the lane from which minRows counts
	starts        []int64           // the cumulative sizes of the files of the pass
	fromStart     bool              // whether minRows counts from the start of the pass
	comparedBytes int64             // decodedBytes at the last comparison
}

// startPass resets the counter for the pass that sec belongs to. It first reports the previous pass, if any.
func (l *lane) startPass(counter *passCounter, sec *laneSection) {
	hasPreviousPass := counter.starts != nil
	if hasPreviousPass {
		counter.complete = counter.fromStart // the count is exact only if it covers the whole pass
		l.compareGroups(counter)
	}
	starts := l.order.fileOffsets(l.order.Lanes, l.number, sec.Pass)
	*counter = passCounter{from: sec.Position, before: sec.before, starts: starts, fromStart: hasPreviousPass}
	counter.storedBytes = starts[len(starts)-1]
	// The first pass starts at row 0, so its count is known even if the run was resumed in the middle.
	if sec.Pass == 0 && !l.order.changed.Load() {
		counter.fromStart = true
		counter.before = 0
	}
}

// countRowsOfPass adds the lane's next section to counter, and warns if the groups are uneven.
func (l *lane) countRowsOfPass(counter *passCounter, sec *laneSection) {
	if l.order.Lanes == 1 || sec.InBacklog() {
		return
	}
	isFirstSection := counter.starts == nil
	if isFirstSection || sec.Pass != counter.from.Pass {
		l.startPass(counter, sec)
	}
	counter.rows += sec.rows()
	counter.decodedBytes += sec.size
	counter.minRows = sec.end() - counter.before
	// The rows so far say nothing about unopened files, and little about a large file that was barely begun. So the
	// share covers only the opened files, and at most maxExtrapolation times the bytes read.
	currentFile := sec.until.File
	openedBytes := counter.starts[currentFile+1] - counter.starts[counter.from.File]
	counter.share = float64(min(openedBytes, maxExtrapolation*counter.decodedBytes)) / float64(counter.storedBytes)
	// A comparison visits all groups, so repeat it only after decodedBytes has grown by a sixteenth.
	if counter.decodedBytes > counter.comparedBytes+counter.comparedBytes/16 {
		l.compareGroups(counter)
	}
}

// compareGroups records the yield of the lane's current group, and warns if it is far from another group's.
func (l *lane) compareGroups(counter *passCounter) {
	counter.comparedBytes = counter.decodedBytes
	group := (l.number + counter.from.Pass) % l.order.Lanes
	if l.order.groupYields.record(group, counter.groupYield) {
		l.stream.warnOfRepeats()
	}
}

// CompareBookmarks runs the same check on the lanes' saved positions (bookmarks). After a resume from the
// states of all ranks, this also covers the lanes that other ranks read.
func (s *Stream) CompareBookmarks() {
	o := s.order.Load()
	var all groupYields
	for _, l := range o.lanes {
		l.mu.Lock()
		mark, ok := l.marks.At(bookmark.Samples) // the last bookmark
		l.mu.Unlock()
		if !ok || !mark.HasWindowEnd() {
			continue
		}
		laneCountChanged := mark.Deal > 0
		if mark.InBacklog() || laneCountChanged { // after a change, row numbers no longer reflect the bytes read
			continue
		}
		starts := o.fileOffsets(o.Lanes, l.number, mark.Pass)
		if max(mark.File, mark.Until.File)+1 >= len(starts) { // the bookmark points beyond the last file
			continue
		}
		// The bytes that the lane has read are only known to the nearest file. The low estimate of its yield
		// assumes that the current file was read completely, and the high estimate that none of it was.
		//
		// Warn only if one lane's high estimate is far below another lane's estimate. countIsFarBelow requires the
		// smaller yield to be complete, so only high is marked complete. Lane n records low as group 2n and high
		// as group 2n+1, so that neither replaces the other.
		earlierPassBytes := int64(mark.Pass) * starts[len(starts)-1]
		low := groupYield{storedBytes: earlierPassBytes + starts[mark.Until.File+1], minRows: mark.End()}
		high := groupYield{storedBytes: earlierPassBytes + starts[mark.File], minRows: mark.Before, complete: true}
		isUneven := all.record(2*l.number, low)
		if !isUneven && high.storedBytes > 0 {
			isUneven = all.record(2*l.number+1, high)
		}
		if isUneven {
			s.warnOfRepeats()
			return
		}
	}
}

func (s *Stream) warnOfRepeats() {
	s.Options.Warn(fmt.Sprintf("%s: files of similar size produce very different numbers of rows, "+
		"so some rows will be repeated long before all rows have been read (this evens out over a long run). "+
		"To reduce early repeats, start a new run with a lower value of Streaming.Lanes",
		s.name))
}

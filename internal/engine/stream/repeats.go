package stream

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file warns if some rows will be repeated long before others are read. It does not affect the output.
//
// The files of a stream are divided into groups of about equal bytes. Each lane (one of the stream's parallel readers)
// reads one group per pass, and then moves on to the next group. All lanes deliver rows at the same rate. So if a
// group yields few rows, for example because of a filter, its lane moves on early, and repeats rows that another lane
// has delivered.
//
// To detect this, the rows of each group are counted in a fileGroupStats, and imbalanceDetector compares them (see
// imbalance.go).

// maxExtrapolation limits how far a rows-per-byte estimate is extrapolated: each byte read is assumed to represent at
// most this many bytes of the files.
const maxExtrapolation = 8

// repeatMonitor counts the rows that a reader produces in its current pass over a group of files, in order to warn when
// unbalanced groups would cause some rows to repeat before others are read.
type repeatMonitor struct {
	lane  *lane
	stats fileGroupStats

	from            bookmark.Position // the position of the first chunk that was counted in this pass
	firstRow        int               // the row of the lane from which stats.rows counts
	countsWholePass bool              // whether firstRow is the first row of the pass
	offsets         []int64           // the cumulative sizes of the files of the pass; nil before the first chunk
	comparedBytes   int64             // stats.sampleBytes at the last comparison
}

// countChunk adds chunk to the statistics for the current group of files, and warns if the groups produce very
// different numbers of rows.
func (m *repeatMonitor) countChunk(chunk *outputChunk) {
	// A single lane has only one group. A backlog has rows left over from before a resume, which form no group.
	if m.lane.set.Lanes == 1 || chunk.InBacklog() {
		return
	}
	switch {
	case m.offsets == nil: // the first chunk, which may lie in the middle of a pass after a resume
		m.startPass(chunk)
	case chunk.Pass != m.from.Pass: // the previous pass has ended
		m.stats.complete = m.countsWholePass // its row count is final, and exact unless its start was missed
		m.checkBalance()
		m.startPass(chunk)
		m.countsWholePass = true // the new pass is counted from its start
	}
	m.stats.rows = chunk.end() - m.firstRow
	m.stats.sampleRows += chunk.rows()
	m.stats.sampleBytes += chunk.inputBytes
	// Estimate what fraction of the group the rows so far (the sample) are typical of. They say nothing about unopened
	// files, and little about a large file that was barely begun.
	openedBytes := m.offsets[chunk.windowEnd.File+1] - m.offsets[m.from.File]
	coveredBytes := min(openedBytes, maxExtrapolation*m.stats.sampleBytes)
	m.stats.coverage = float64(coveredBytes) / float64(m.stats.storedBytes)
	// A comparison visits all groups, so repeat it only after the sample has grown by a sixteenth.
	if m.stats.sampleBytes > m.comparedBytes+m.comparedBytes/16 {
		m.checkBalance()
	}
}

// startPass resets the statistics for a new pass over the files. chunk is the first chunk observed in that pass.
func (m *repeatMonitor) startPass(chunk *outputChunk) {
	set := m.lane.set
	offsets := set.fileOffsets(set.Lanes, m.lane.number, chunk.Pass)
	*m = repeatMonitor{lane: m.lane, from: chunk.Position, firstRow: chunk.firstRow, offsets: offsets}
	m.stats.storedBytes = offsets[len(offsets)-1]
	// The first pass starts at row 0, so its count is known even if the run was resumed in the middle. That does not
	// hold if the run resumed with a changed stream (for example, a new transform).
	if chunk.Pass == 0 && !set.hasChanged.Load() {
		m.firstRow = 0
		m.countsWholePass = true
	}
}

// checkBalance records the statistics for the current group of files, and warns if it produces far more or far fewer
// rows per byte than another group.
func (m *repeatMonitor) checkBalance() {
	set := m.lane.set
	m.comparedBytes = m.stats.sampleBytes
	if isUneven := set.imbalance.record(groupForPass(set.Lanes, m.lane.number, m.from.Pass), m.stats); isUneven {
		m.lane.stream.warnEarlyRepeats()
	}
}

// rowsPerByteBounds returns lower and upper bounds on the rows per byte that l produced up to its last saved read
// position. groupBytes holds the size of each file group. ok is false if there is no usable position.
//
// The bytes read are known only to the nearest file. For example, a lane in its third 10 MB file has read between 20
// and 30 MB.
func (l *lane) rowsPerByteBounds(groupBytes []int64) (low, high fileGroupStats, ok bool) {
	l.mu.Lock()
	mark, ok := l.marks.Floor(bookmark.NoLimit) // the last bookmark
	l.mu.Unlock()
	if !ok || !mark.HasWindowEnd() { // WindowEnd records how far the lane has read
		return low, high, false
	}
	laneCountChanges := mark.LaneCountChanges
	if mark.InBacklog() || laneCountChanges > 0 { // after a change, row numbers no longer reflect the bytes read
		return low, high, false
	}
	offsets := l.set.fileOffsets(l.set.Lanes, l.number, mark.Pass)
	numFiles := len(offsets) - 1
	if max(mark.File, mark.WindowEnd.File) >= numFiles { // the bookmark does not match the current files
		return low, high, false
	}
	earlierPassBytes := bytesReadInPasses(groupBytes, l.number, mark.Pass)
	low = fileGroupStats{storedBytes: earlierPassBytes + offsets[mark.WindowEnd.File+1], rows: mark.End()}
	high = fileGroupStats{storedBytes: earlierPassBytes + offsets[mark.File], rows: mark.FirstRow}
	// Only a count that cannot grow (is complete) can be found too small. That holds for an upper bound, even though
	// the pass has not ended.
	high.complete = true
	return low, high, true
}

// bytesReadInPasses returns the total number of bytes that a lane (parallel reader) reads in the given number of
// passes. Lane i reads one group of files per pass, round-robin, starting with group i. groupBytes holds the size of
// each group.
func bytesReadInPasses(groupBytes []int64, lane, passes int) (total int64) {
	numLanes := len(groupBytes)
	for pass := range min(passes, numLanes) {
		timesRead := (passes-pass-1)/numLanes + 1
		total += int64(timesRead) * groupBytes[groupForPass(numLanes, lane, pass)]
	}
	return total
}

// WarnIfUnbalanced warns if saved read positions show that some lanes (parallel readers) produce far fewer rows per
// byte than others. After resuming from the states of all ranks, this includes other ranks' lanes.
//
// The bytes read are known only to the nearest file, so it warns only if one lane's upper bound is far below another's
// lower bound.
func (s *Stream) WarnIfUnbalanced() {
	set := s.laneSet.Load()
	groupBytes := assignToSmallest(descendingSizes(set.Files), set.Lanes, func(int, int) {})
	var lows, highs []fileGroupStats
	for _, l := range set.lanes {
		low, high, ok := l.rowsPerByteBounds(groupBytes)
		if !ok {
			continue
		}
		lows = append(lows, low)
		if high.storedBytes > 0 { // a lane that is still in its first file has no upper bound
			highs = append(highs, high)
		}
	}
	for _, high := range highs {
		if slices.ContainsFunc(lows, high.hasMuchLowerExactYield) {
			s.warnEarlyRepeats()
			return
		}
	}
}

func (s *Stream) warnEarlyRepeats() {
	s.Options.Warn(fmt.Sprintf("%s: files of similar size produce very different numbers of rows, "+
		"so some rows will be repeated long before all rows have been read (this evens out over a long run). "+
		"To reduce early repeats, start a new run with a lower value of Streaming.Lanes",
		s.name))
}

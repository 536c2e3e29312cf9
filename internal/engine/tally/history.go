package tally

import (
	"maps"
	"slices"
	"sync"
)

// This file counts the rows and tokens that one rank has delivered to the training loop, called the rank's share.
//
// Steps are read ahead and may then be skipped, so a running total would be wrong. Instead, History keeps a
// record for each step that was read. It also tracks segments, which are runs of steps that were delivered
// consecutively. The counts at a position (an epoch and a step) are those at the start of its segment, plus the records
// since. If one of these records is missing, the share is marked as incomplete.
//
// For example, the loop gets steps 0 to 9, and then 20 to 24. The second segment starts at step 20 with the counts
// of 10 steps. Steps 10 and 11 do not count, even if they were read ahead.
//
// A snapshot is the counts at one position. Each segment has two: start, at its first step, and compacted, at a later
// step. To bound its memory, History adds old records to the compacted snapshot, and then deletes them.

// History tracks a rank's cumulative row and token counts at each recent training step. It is safe for concurrent use.
type History struct {
	Plan // provides Ahead, the maximum number of steps that are read ahead, and RowsBefore

	mu       sync.Mutex
	records  map[Position]stepRecord
	serial   int       // the serial number of the latest record
	segments []segment // in ascending order; the first starts with the run
	loopPos  Position  // the training loop's last known position; delivering any other step starts a new segment
}

// A stepRecord holds the number of rows and tokens that this rank read for one training step.
type stepRecord struct {
	counts Counts
	serial int // sequence number, in the order in which the steps were read
}

// keptRecords is the number of records that are kept for delivered steps, since a program may save the state of an
// earlier step. Plan.Ahead more are kept for the steps that were read ahead.
const keptRecords = 1024

// New returns the history of a new run.
func New(plan Plan) *History {
	sources := len(plan.RowsBefore(Position{})) // RowsBefore has one entry per source
	start := snapshot{counts: make(Counts, sources)}
	first := segment{start: start, compacted: start, offset: make([]int, sources)}
	return &History{Plan: plan, records: map[Position]stepRecord{}, segments: []segment{first}}
}

// Record stores this rank's row and token counts for the step at pos.
func (h *History) Record(pos Position, counts Counts) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.serial++
	h.records[pos] = stepRecord{counts, h.serial}
	if kept := keptRecords + h.Ahead; len(h.records) > 2*kept {
		h.compact(h.serial - kept)
	}
}

// compact limits memory use by folding old per-step counts into a running total, and deleting them. A step is old if
// its sequence number is below keepFrom.
func (h *History) compact(keepFrom int) {
	last := &h.segments[len(h.segments)-1]
	isOld := func(r stepRecord) bool { return r.serial < keepFrom }
	last.compacted = h.accumulate(last.compacted, func(_ Position, r stepRecord) bool { return isOld(r) })
	keepPendingFrom := keepFrom - h.Ahead
	maps.DeleteFunc(h.records, func(at Position, r stepRecord) bool {
		if at.Before(last.compacted.at) { // the snapshot has passed this step
			return isOld(r)
		}
		// This record is pending: it is not in the snapshot yet. Workers finish out of order, so the snapshot may be
		// waiting for the record of an earlier step. Keep this one longer, so that it can still be added.
		return r.serial < keepPendingFrom
	})
}

// accumulate adds the counts of the steps that follow the snapshot sum, and returns the updated snapshot. It stops at
// the first step that was not recorded, or for which include returns false.
func (h *History) accumulate(sum snapshot, include func(Position, stepRecord) bool) snapshot {
	sum.counts = slices.Clone(sum.counts)
	for {
		r, ok := h.records[sum.at]
		if !ok || !include(sum.at, r) {
			return sum
		}
		sum.counts.add(r.counts)
		sum.at = h.After(sum.at)
	}
}

// At returns the cumulative row and token counts before the step at pos. If all earlier steps have been read, it also
// marks them as delivered to the training loop.
func (h *History) At(pos Position) Counts {
	h.mu.Lock()
	defer h.mu.Unlock()
	counts, complete := h.countsAt(pos)
	// A custom loader does not report the steps that it delivers. So if it asks for a later position, and all steps
	// before that were read, assume that they were delivered.
	if complete && h.loopPos.Before(pos) {
		h.loopPos = pos
	}
	return counts
}

// countsAt returns the cumulative row and token counts before the given step. complete is false if the counts of an
// earlier step are missing. h.mu must be held.
func (h *History) countsAt(at Position) (_ Counts, complete bool) {
	current := h.segmentAt(at)
	// Start from the latest snapshot that is not beyond the position, and add the records from there on.
	base := current.compacted
	if at.Before(base.at) {
		base = current.start
	}
	sum := h.accumulate(base, func(step Position, _ stepRecord) bool { return step.Before(at) })
	// All, the rows delivered to all ranks together, needs no records. RowsBefore returns the rows of each source that
	// lie before a position, whether they were delivered or skipped. The segment's offset removes the skipped ones.
	rowsSampled := h.RowsBefore(at)
	for id, rows := range rowsSampled {
		sum.counts[id].All = max(0, rows+current.offset[id])
	}
	if isRecordMissing := sum.at.Before(at); isRecordMissing {
		h.markIncompleteSince(current.start, sum.counts, rowsSampled)
		return sum.counts, false
	}
	return sum.counts, true
}

// markIncompleteSince handles a step whose counts are missing, by marking counts as incomplete for every data source
// that may have been read since the start snapshot. rowsSampled is the total number of rows sampled from each source
// so far.
func (h *History) markIncompleteSince(start snapshot, counts Counts, rowsSampled []int) {
	// With gradient accumulation, several steps form one optimizer step, and RowsBefore counts all of their rows at
	// once. So round the segment's start down to a whole optimizer step: with an Accumulation of 4, step 6 becomes
	// step 4.
	optimizerStep := start.at
	optimizerStep.Step -= optimizerStep.Step % h.Accumulation
	for id, takenAtStart := range h.RowsBefore(optimizerStep) {
		mayHaveBeenRead := rowsSampled[id] > takenAtStart || counts[id].All > start.counts[id].All
		if mayHaveBeenRead {
			counts[id].Incomplete = true
		}
	}
}

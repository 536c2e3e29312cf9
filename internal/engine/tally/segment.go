package tally

import "slices"

// This file tracks the segments of a History: runs of steps that the training loop received consecutively. A resume
// or a skipped step begins a new segment. Each segment stores the row and token counts before its first step.
//
// History also has a record with the counts of each recent step. countsAt adds these records to a segment's counts,
// and reports whether it found a record for every step. If it did not, it marks the affected counts Incomplete, so its
// result is safe to use either way.

// A segment is a run of consecutive steps delivered to the training loop. Resuming or skipping steps starts a new one.
type segment struct {
	start     snapshot // cumulative row and token counts before the first step
	compacted snapshot // cumulative counts through the steps whose records were freed to save memory
	// offset corrects for skipped steps. For each source, it is the number of rows that were delivered to all ranks
	// before the segment (Count.All), minus the number that were delivered or skipped (Plan.RowsBefore).
	// After 10 skipped steps of 8 rows each, it is -80.
	offset []int
}

// A snapshot holds the cumulative row and token counts just before a training step.
type snapshot struct {
	at     Position
	counts Counts
}

// maxSegments is the maximum number of segments in a History.
const maxSegments = 32

// Resume restarts counting at pos, using the totals from a checkpoint. If counts is nil, it uses the totals that h
// has recorded for pos.
func (h *History) Resume(pos Position, counts Counts) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if counts == nil {
		counts, _ = h.countsAt(pos)
	}
	h.beginSegment(pos, counts)
}

// MarkDelivered records that the training loop has received the step at pos.
func (h *History) MarkDelivered(pos Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.jump(h.loopPos, pos) // does nothing if this is the expected step
	h.loopPos = h.After(pos)
}

// Undeliver records that the steps at and after pos were only prefetched, and never reached the training loop.
func (h *History) Undeliver(pos Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.segments[len(h.segments)-1]
	if pos.Before(h.loopPos) && !pos.Before(last.start.at) {
		h.loopPos = pos
	}
}

// Jump records that the training loop moved between two positions without consuming the steps in between.
func (h *History) Jump(from, to Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.jump(from, to)
}

// jump records that the training loop moved between two positions without consuming the steps in between, so that those
// steps are not counted. h.mu must be held.
func (h *History) jump(from, to Position) {
	if from == to {
		return
	}
	// If the program has only peeked at one batch and now goes back, use the counts at the destination, so that the
	// batch is not counted twice. That requires all records up to that position.
	last := h.segments[len(h.segments)-1]
	deliveredOneStep := from == h.After(last.start.at)
	if deliveredOneStep && to.Before(from) {
		if counts, complete := h.countsAt(to); complete {
			h.beginSegment(to, counts)
			return
		}
	}
	counts, _ := h.countsAt(from)
	h.beginSegment(to, counts)
}

// beginSegment starts a new run of consecutive training steps at the given position, with counts as its initial totals.
// It discards the segments that start there or later, except the very first, so that every position remains covered.
func (h *History) beginSegment(at Position, counts Counts) {
	rowsSampled := h.RowsBefore(at)
	start := snapshot{at, counts.cloneAndPad(len(rowsSampled))} // a copy with an entry for every source
	offset := make([]int, len(rowsSampled))
	for id := range rowsSampled {
		offset[id] = start.counts[id].All - rowsSampled[id]
	}
	h.segments = append(h.segmentsBefore(at), segment{start: start, compacted: start, offset: offset})
	if len(h.segments) > maxSegments {
		h.segments = slices.Delete(h.segments, 1, 2) // drop the oldest segment other than the first
	}
	h.loopPos = at
}

// segmentsBefore returns the segments (runs of consecutive training steps) that start before the given position. The
// first segment is always included.
func (h *History) segmentsBefore(at Position) []segment {
	n := 1
	for n < len(h.segments) && h.segments[n].start.at.Before(at) {
		n++
	}
	return h.segments[:n]
}

// segmentAt returns the last segment (run of consecutive training steps) that starts at or before the given position.
func (h *History) segmentAt(at Position) segment {
	found := h.segments[0]
	for _, later := range h.segments {
		if !at.Before(later.start.at) {
			found = later
		}
	}
	return found
}

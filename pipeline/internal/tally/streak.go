package tally

import "slices"

// This file tracks the streaks of a History: runs of steps that the training loop received consecutively. A resume
// or a skipped step begins a new streak. Each streak stores the row and token counts before its first step.
//
// History also has a record with the counts of each recent step. countsAt adds these records to a streak's counts,
// and reports whether it found a record for every step. If it did not, it marks the affected counts as Lost, so its
// result is safe to use either way.

// streak is a run of steps that were delivered consecutively.
type streak struct {
	start     subtotal // the counts before the first step
	compacted subtotal // start plus the old records that were freed to save memory
	// offset corrects for skipped steps. For each source, it is the number of rows that were delivered to all ranks
	// before the streak (Count.All), minus the number that were delivered or skipped (Plan.Taken).
	// After 10 skipped steps of 8 rows each, it is -80.
	offset []int
}

// subtotal is the counts at a position.
type subtotal struct {
	at     Position
	counts Counts
}

// keptStreaks is the maximum number of streaks in a History.
const keptStreaks = 32

// Resume begins a streak with the counts of a saved state. If counts is nil, it uses the history's own counts
// at that position.
func (h *History) Resume(at Position, counts Counts) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if counts == nil {
		counts, _ = h.countsAt(at)
	}
	h.beginStreak(at, counts)
}

// Deliver records that the training loop receives the step at a position.
func (h *History) Deliver(at Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.jump(h.reached, at) // does nothing if this is the expected step
	h.reached = h.After(at)
}

// Undeliver records that the steps from a position on were only prefetched, and never reached the training loop.
func (h *History) Undeliver(at Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.streaks[len(h.streaks)-1]
	if at.Before(h.reached) && !at.Before(last.start.at) {
		h.reached = at
	}
}

// Jump records that the training loop has reached position from, and continues at position to.
func (h *History) Jump(from, to Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.jump(from, to)
}

// jump is Jump without the lock. It begins a streak at to, normally with the counts at from.
func (h *History) jump(from, to Position) {
	if from == to {
		return
	}
	// If the program has only peeked at one batch and now goes back, use the counts at to, so that the batch is not
	// counted twice. That requires all records up to that position.
	last := h.streaks[len(h.streaks)-1]
	deliveredOneStep := from == h.After(last.start.at)
	if deliveredOneStep && to.Before(from) {
		if counts, complete := h.countsAt(to); complete {
			h.beginStreak(to, counts)
			return
		}
	}
	counts, _ := h.countsAt(from)
	h.beginStreak(to, counts)
}

// beginStreak starts a streak at a position, replacing any streaks from that position on. The first streak, which
// starts with the run, is always kept, so that every position belongs to a streak.
func (h *History) beginStreak(at Position, counts Counts) {
	taken := h.Taken(at)
	start := subtotal{at, counts.grown(len(taken))} // a copy with an entry for every source
	offset := make([]int, len(taken))
	for id := range taken {
		offset[id] = start.counts[id].All - taken[id]
	}
	h.streaks = append(h.streaksBefore(at), streak{start: start, compacted: start, offset: offset})
	if len(h.streaks) > keptStreaks {
		h.streaks = slices.Delete(h.streaks, 1, 2) // drop the oldest streak other than the first
	}
	h.reached = at
}

// streaksBefore returns the streaks that start before a position. It always includes the first streak.
func (h *History) streaksBefore(at Position) []streak {
	n := 1
	for n < len(h.streaks) && h.streaks[n].start.at.Before(at) {
		n++
	}
	return h.streaks[:n]
}

// streakAt returns the last streak that starts at or before a position.
func (h *History) streakAt(at Position) streak {
	found := h.streaks[0]
	for _, later := range h.streaks {
		if !at.Before(later.start.at) {
			found = later
		}
	}
	return found
}

package tally

import (
	"cmp"
	"maps"
	"slices"
	"sync"
)

// This file counts the rows and tokens that one rank has delivered to the training loop, called the rank's share.
//
// Steps are read ahead and may then be skipped, so a running total would be wrong. Instead, History keeps a
// record for each step that was read, and tracks streaks of steps that were delivered consecutively. The
// counts at a position are those at the start of its streak, plus the records since. If one of these records
// is missing, the share is marked as lost.
//
// For example, the loop gets steps 0 to 9, and then 20 to 24. The second streak starts at step 20 with the counts
// of 10 steps. Steps 10 and 11 do not count, even if they were read ahead.
//
// Count.All, the rows delivered to all ranks together, needs no records. It is computed from the plan.

// Position identifies the point just before a step.
type Position struct{ Epoch, Step int }

// Before reports whether p is earlier than other.
func (p Position) Before(other Position) bool {
	return cmp.Or(cmp.Compare(p.Epoch, other.Epoch), cmp.Compare(p.Step, other.Step)) < 0
}

// Plan is what a History needs to know about the steps of its rank.
type Plan struct {
	Steps        int // the number of steps in an epoch
	Accumulation int // the number of gradient accumulation steps
	// Taken returns the rows that all ranks draw from each source in the optimizer steps that begin before a position.
	Taken func(Position) []int
	Ahead int // the maximum number of steps that are read but not yet delivered
}

// Position returns the position before a step. The end of an epoch becomes the start of the next.
func (p Plan) Position(epoch, step int) Position {
	if step >= p.Steps {
		return Position{Epoch: epoch + 1}
	}
	return Position{epoch, step}
}

// After returns the position one step later.
func (p Plan) After(at Position) Position { return p.Position(at.Epoch, at.Step+1) }

// History provides the counts of a rank at each recent position. It is safe for concurrent use.
type History struct {
	Plan

	mu      sync.Mutex
	records map[Position]record
	serial  int      // the serial number of the latest record
	streaks []streak // in ascending order; the first starts with the run
	reached Position // the last known position of the training loop
}

// record contains the counts of one step. Serial numbers increase in the order in which steps are read.
type record struct {
	Counts
	serial int
}

// streak is a run of steps that were delivered consecutively.
type streak struct {
	start  subtotal // the counts before the first step
	folded subtotal // a later subtotal, which includes the old records that were freed to save memory
	// offset is Count.All minus Plan.Taken for each source. After 10 skipped steps of 8 rows each, it is -80.
	offset []int
}

// subtotal is the counts at a position.
type subtotal struct {
	Position
	Counts
}

const (
	keptRecords = 1024 // kept in addition to Plan.Ahead, since a program may save the state of an earlier step
	keptStreaks = 32
)

// New returns the history of a new run.
func New(plan Plan) *History {
	sources := len(plan.Taken(Position{}))
	start := subtotal{Counts: make(Counts, sources)}
	first := streak{start: start, folded: start, offset: make([]int, sources)}
	return &History{Plan: plan, records: map[Position]record{}, streaks: []streak{first}}
}

// Record notes the share of a step that was read.
func (h *History) Record(at Position, share Counts) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.serial++
	h.records[at] = record{share, h.serial}
	if kept := keptRecords + h.Ahead; len(h.records) > 2*kept {
		h.fold(h.serial - kept)
	}
}

// fold frees the records with serial numbers below keepFrom, after adding them to the last streak's subtotal.
func (h *History) fold(keepFrom int) {
	folded := &h.streaks[len(h.streaks)-1].folded
	folded.Counts = slices.Clone(folded.Counts)
	for {
		r, ok := h.records[folded.Position]
		if !ok || r.serial >= keepFrom {
			break
		}
		folded.add(r.Counts)
		folded.Position = h.After(folded.Position)
	}
	// Old records after the folded position stay a little longer, since workers finish out of order.
	maps.DeleteFunc(h.records, func(at Position, r record) bool {
		isFolded := at.Before(folded.Position) && r.serial < keepFrom
		isExpired := r.serial < keepFrom-h.Ahead
		return isFolded || isExpired
	})
}

// At returns the counts before the step at a position. It may advance the known position of the training loop.
func (h *History) At(at Position) Counts {
	h.mu.Lock()
	defer h.mu.Unlock()
	counts, complete := h.countsAt(at)
	// A custom loader delivers steps without calling Deliver. If it asks for a later position, and all steps
	// before that were read, assume that they were delivered.
	if complete && h.reached.Before(at) {
		h.reached = at
	}
	return counts
}

// countsAt is At without the lock. It also reports whether it has found a record for every step.
func (h *History) countsAt(at Position) (_ Counts, complete bool) {
	current := h.streakAt(at)
	// Start from the latest subtotal that is not beyond the position, and add the records from there on.
	sum := current.folded
	if at.Before(sum.Position) {
		sum = current.start
	}
	sum.Counts = slices.Clone(sum.Counts)
	for sum.Before(at) {
		r, ok := h.records[sum.Position]
		if !ok {
			break
		}
		sum.add(r.Counts)
		sum.Position = h.After(sum.Position)
	}
	complete = !sum.Before(at)
	taken := h.Taken(at)
	for id, rows := range taken {
		sum.Counts[id].All = max(0, rows+current.offset[id])
	}
	if !complete {
		// The missing records affect only the sources that may have been read during the streak: those for which
		// Taken or All has grown. Taken counts an optimizer step in full once it has begun, so compare with the
		// beginning of the streak's first optimizer step. Otherwise that step's rows would be overlooked.
		start := current.start.Position
		start.Step -= start.Step % h.Accumulation
		for id, takenAtStart := range h.Taken(start) {
			mayHaveBeenRead := taken[id] > takenAtStart || sum.Counts[id].All > current.start.Counts[id].All
			if mayHaveBeenRead {
				sum.Counts[id].Lost = true
			}
		}
	}
	return sum.Counts, complete
}

// streakAt returns the last streak that starts at or before a position.
func (h *History) streakAt(at Position) streak {
	found := h.streaks[0]
	for _, later := range h.streaks {
		if !at.Before(later.start.Position) {
			found = later
		}
	}
	return found
}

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

// Jump records that the training loop has reached position from, and continues at position to.
func (h *History) Jump(from, to Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.jump(from, to)
}

// Deliver records that the training loop receives the step at a position.
func (h *History) Deliver(at Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.jump(h.reached, at) // does nothing if this is the expected step
	h.reached = h.After(at)
}

// jump is Jump without the lock. It begins a streak at to, with the counts at from.
func (h *History) jump(from, to Position) {
	if from == to {
		return
	}
	// If the program has only peeked at one batch and now starts over, do not count that batch twice.
	deliveredOneStep := from == h.After(h.streaks[len(h.streaks)-1].start.Position)
	if deliveredOneStep && to.Before(from) {
		if counts, complete := h.countsAt(to); complete {
			h.beginStreak(to, counts)
			return
		}
	}
	counts, _ := h.countsAt(from)
	h.beginStreak(to, counts)
}

// beginStreak starts a streak, and forgets those that start at or after it, except the first.
func (h *History) beginStreak(at Position, counts Counts) {
	taken := h.Taken(at)
	start := subtotal{at, counts.grown(len(taken))} // a copy with an entry for every source
	offset := make([]int, len(taken))
	for id := range taken {
		offset[id] = start.Counts[id].All - taken[id]
	}
	kept := 1
	for kept < len(h.streaks) && h.streaks[kept].start.Before(at) {
		kept++
	}
	h.streaks = append(h.streaks[:kept], streak{start: start, folded: start, offset: offset})
	if len(h.streaks) > keptStreaks {
		h.streaks = slices.Delete(h.streaks, 1, 2) // drop the oldest streak other than the first
	}
	h.reached = at
}

package tally

import (
	"cmp"
	"maps"
	"slices"
	"sync"
)

// Position is the position before a step.
type Position struct{ Epoch, Step int }

// Before reports whether p is earlier than other.
func (p Position) Before(other Position) bool {
	return cmp.Or(cmp.Compare(p.Epoch, other.Epoch), cmp.Compare(p.Step, other.Step)) < 0
}

// Plan is what a History needs to know about the steps of its rank.
type Plan struct {
	Steps        int                  // in an epoch
	Accumulation int                  // the steps in an optimizer step
	Taken        func(Position) []int // the rows of all ranks, by source, in the optimizer steps that begin before a position
	Ahead        int                  // the most steps that are read and not yet delivered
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

// History knows the counts of a rank at each recent position: see the package comment. Several
// goroutines may use it at once.
type History struct {
	Plan

	mu      sync.Mutex
	records map[Position]record
	serial  int      // of the latest record
	streaks []streak // in ascending order; the first starts with the run
	reached Position // the position of the loop, as far as it is known
}

// record is the share of one step.
type record struct {
	Counts
	serial int
}

// streak is a run of steps that were delivered consecutively.
type streak struct {
	start  subtotal
	folded subtotal // start plus the records that fold has dropped
	offset []int    // Count.All minus Plan.Taken, by source; skipped steps make them differ
}

// subtotal is the counts at a position.
type subtotal struct {
	Position
	Counts
}

const (
	keptRecords = 1024 // beyond Plan.Ahead, since a program may save an earlier position than the latest
	keptStreaks = 32
)

// New returns the history of a run that begins.
func New(plan Plan) *History {
	sources := len(plan.Taken(Position{}))
	start := subtotal{Counts: make(Counts, sources)}
	return &History{Plan: plan, records: map[Position]record{}, streaks: []streak{{start, start, make([]int, sources)}}}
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

// fold drops the records before a serial number. The last streak keeps their sum.
func (h *History) fold(serial int) {
	folded := &h.streaks[len(h.streaks)-1].folded
	folded.Counts = slices.Clone(folded.Counts)
	for r, ok := h.records[folded.Position]; ok && r.serial < serial; r, ok = h.records[folded.Position] {
		folded.add(r.Counts)
		folded.Position = h.After(folded.Position)
	}
	// Old records after the folded position stay a little longer, since workers finish out of order.
	maps.DeleteFunc(h.records, func(at Position, r record) bool {
		return at.Before(folded.Position) && r.serial < serial || r.serial < serial-h.Ahead
	})
}

// At returns the counts before the step at a position.
func (h *History) At(at Position) Counts {
	h.mu.Lock()
	defer h.mu.Unlock()
	counts, complete := h.countsAt(at)
	if complete && h.reached.Before(at) { // a loader of the program's own has delivered the steps
		h.reached = at
	}
	return counts
}

// countsAt is At without the lock. It also reports whether it has found a record for every step.
func (h *History) countsAt(at Position) (_ Counts, complete bool) {
	current := h.streaks[0]
	for _, later := range h.streaks {
		if !at.Before(later.start.Position) {
			current = later
		}
	}
	sum := current.folded
	if at.Before(sum.Position) {
		sum = current.start
	}
	sum.Counts = slices.Clone(sum.Counts)
	for r, ok := h.records[sum.Position]; ok && sum.Before(at); r, ok = h.records[sum.Position] {
		sum.add(r.Counts)
		sum.Position = h.After(sum.Position)
	}
	complete = !sum.Before(at)
	taken := h.Taken(at)
	for id, rows := range taken {
		sum.Counts[id].All = max(0, rows+current.offset[id])
	}
	if !complete { // a source has lost its share only if it can have had rows in the streak
		start := Position{current.start.Epoch, current.start.Step - current.start.Step%h.Accumulation}
		for id, rows := range h.Taken(start) {
			sum.Counts[id].Lost = sum.Counts[id].Lost || taken[id] > rows || current.start.Counts[id].All < sum.Counts[id].All
		}
	}
	return sum.Counts, complete
}

// Resume begins a streak with the counts of a cursor. If counts is nil, it uses its own counts at that
// position, whose shares are lost unless it has the records of the earlier steps.
func (h *History) Resume(at Position, counts Counts) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if counts == nil {
		counts, _ = h.countsAt(at)
	}
	h.beginStreak(at, counts)
}

// Jump notes that the loop had reached one position, and goes on at another.
func (h *History) Jump(from, to Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.jump(from, to)
}

// Deliver notes that the loop gets the step at a position.
func (h *History) Deliver(at Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.jump(h.reached, at)
	h.reached = h.After(at)
}

func (h *History) jump(from, to Position) {
	if from == to {
		return
	}
	if to.Before(from) && from == h.After(h.streaks[len(h.streaks)-1].start.Position) { // the program has peeked at one batch, and starts again: don't count that batch twice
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
	offset := h.Taken(at)
	start := subtotal{at, counts.grown(len(offset))}
	for id := range offset {
		offset[id] = start.Counts[id].All - offset[id]
	}
	kept := 1
	for kept < len(h.streaks) && h.streaks[kept].start.Before(at) {
		kept++
	}
	h.streaks = append(h.streaks[:kept], streak{start, start, offset})
	if len(h.streaks) > keptStreaks {
		h.streaks = slices.Delete(h.streaks, 1, 2)
	}
	h.reached = at
}

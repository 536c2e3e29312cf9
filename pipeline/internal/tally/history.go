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

// Plan is what a ledger knows of the steps of its rank.
type Plan struct {
	Steps        int                  // of an epoch
	Accumulation int                  // the steps of an optimizer step
	Taken        func(Position) []int // the rows of each source in the optimizer steps that begin before a place
	Ahead        int                  // the most steps that are read and not yet delivered
}

// Position returns a place. The end of an epoch is the start of the next.
func (p Plan) Position(epoch, step int) Position {
	if step >= p.Steps {
		return Position{Epoch: epoch + 1}
	}
	return Position{epoch, step}
}

// After returns the place after the step at a place.
func (p Plan) After(at Position) Position { return p.Position(at.Epoch, at.Step+1) }

// History has the counts of a rank at each recent place. Several goroutines may use it at once.
//
// Steps are read ahead of the loop, in any order, and some twice. So the ledger keeps a record of each
// recent one, and adds them up only when it is asked for a place. The loop goes through the steps in legs:
// a new one begins wherever it resumes, or goes on with another step than the next.
type History struct {
	Plan

	mu      sync.Mutex
	records map[Position]record
	serial  int      // of the latest record
	streaks []streak // by their starts; the first starts with the run
	reached Position // by the loop, as far as the ledger knows
}

// record is the share of one step.
type record struct {
	Counts
	serial int
}

// streak is some steps that were delivered one after the other.
type streak struct {
	start  subtotal
	folded subtotal // the records before it may be gone
	offset []int    // Count.All minus Plan.Taken, at each of its places
}

// subtotal is the counts at a place.
type subtotal struct {
	Position
	Counts
}

const (
	keptRecords = 1024 // beyond Plan.Ahead, since a program may save an earlier place than the latest
	keptStreaks = 32
)

// New returns the ledger of a run that begins.
func New(plan Plan) *History {
	sources := len(plan.Taken(Position{}))
	start := subtotal{Counts: make(Counts, sources)}
	return &History{Plan: plan, records: map[Position]record{}, streaks: []streak{{start, start, make([]int, sources)}}}
}

// Record notes the share of a step that was read.
func (l *History) Record(at Position, share Counts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.serial++
	l.records[at] = record{share, l.serial}
	if kept := keptRecords + l.Ahead; len(l.records) > 2*kept {
		l.fold(l.serial - kept)
	}
}

// fold drops the records before a serial number. The last leg keeps their sum.
func (l *History) fold(serial int) {
	folded := &l.streaks[len(l.streaks)-1].folded
	folded.Counts = slices.Clone(folded.Counts)
	for r, ok := l.records[folded.Position]; ok && r.serial < serial; r, ok = l.records[folded.Position] {
		folded.add(r.Counts)
		folded.Position = l.After(folded.Position)
	}
	// Of the records that lie ahead, a worker may have made some a little earlier than this one.
	maps.DeleteFunc(l.records, func(at Position, r record) bool {
		return at.Before(folded.Position) && r.serial < serial || r.serial < serial-l.Ahead
	})
}

// At returns the counts before the step at a place.
func (l *History) At(at Position) Counts {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts, complete := l.countsAt(at)
	if complete && l.reached.Before(at) { // a loader of the program's own has delivered the steps
		l.reached = at
	}
	return counts
}

// countsAt also reports whether it has found the record of each step.
func (l *History) countsAt(at Position) (_ Counts, complete bool) {
	leg := l.streaks[0]
	for _, later := range l.streaks {
		if !at.Before(later.start.Position) {
			leg = later
		}
	}
	sum := leg.folded
	if at.Before(sum.Position) {
		sum = leg.start
	}
	sum.Counts = slices.Clone(sum.Counts)
	for r, ok := l.records[sum.Position]; ok && sum.Before(at); r, ok = l.records[sum.Position] {
		sum.add(r.Counts)
		sum.Position = l.After(sum.Position)
	}
	complete = !sum.Before(at)
	taken := l.Taken(at)
	for id, rows := range taken {
		sum.Counts[id].All = max(0, rows+leg.offset[id])
	}
	if !complete {
		start := Position{leg.start.Epoch, leg.start.Step - leg.start.Step%l.Accumulation}
		for id, rows := range l.Taken(start) {
			sum.Counts[id].Lost = sum.Counts[id].Lost || taken[id] > rows || leg.start.Counts[id].All < sum.Counts[id].All
		}
	}
	return sum.Counts, complete
}

// Resume begins a leg with some counts. Without them, all steps before the place count as delivered,
// unless the ledger knows better.
func (l *History) Resume(at Position, counts Counts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if counts == nil {
		counts, _ = l.countsAt(at)
	}
	l.beginStreak(at, counts)
}

// Jump notes that the loop has gone on at another place than the one that it had reached.
func (l *History) Jump(from, to Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.jump(from, to)
}

// Deliver notes that the loop gets the step at a place.
func (l *History) Deliver(at Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.jump(l.reached, at)
	l.reached = l.After(at)
}

func (l *History) jump(from, to Position) {
	if from == to {
		return
	}
	if to.Before(from) && from == l.After(l.streaks[len(l.streaks)-1].start.Position) { // the program has only looked at one batch
		if counts, complete := l.countsAt(to); complete {
			l.beginStreak(to, counts)
			return
		}
	}
	counts, _ := l.countsAt(from)
	l.beginStreak(to, counts)
}

func (l *History) beginStreak(at Position, counts Counts) {
	offset := l.Taken(at)
	start := subtotal{at, counts.grown(len(offset))}
	for id := range offset {
		offset[id] = start.Counts[id].All - offset[id]
	}
	kept := 1
	for kept < len(l.streaks) && l.streaks[kept].start.Before(at) {
		kept++
	}
	l.streaks = append(l.streaks[:kept], streak{start, start, offset})
	if len(l.streaks) > keptStreaks {
		l.streaks = slices.Delete(l.streaks, 1, 2)
	}
	l.reached = at
}

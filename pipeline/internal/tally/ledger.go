package tally

import (
	"cmp"
	"maps"
	"slices"
	"sync"
)

// Place is the position before a step.
type Place struct{ Epoch, Step int }

// Before reports whether p is earlier than other.
func (p Place) Before(other Place) bool {
	return cmp.Or(cmp.Compare(p.Epoch, other.Epoch), cmp.Compare(p.Step, other.Step)) < 0
}

// Plan is what a ledger knows of the steps of its rank.
type Plan struct {
	Steps        int               // of an epoch
	Accumulation int               // the steps of an optimizer step
	Taken        func(Place) []int // the rows of each source in the optimizer steps that begin before a place
	Ahead        int               // the most steps that are read and not yet delivered
}

// Place returns a place. The end of an epoch is the start of the next.
func (p Plan) Place(epoch, step int) Place {
	if step >= p.Steps {
		return Place{Epoch: epoch + 1}
	}
	return Place{epoch, step}
}

// After returns the place after the step at a place.
func (p Plan) After(at Place) Place { return p.Place(at.Epoch, at.Step+1) }

// Ledger has the counts of a rank at each recent place. Several goroutines may use it at once.
//
// Steps are read ahead of the loop, in any order, and some twice. So the ledger keeps a record of each
// recent one, and adds them up only when it is asked for a place. The loop goes through the steps in legs:
// a new one begins wherever it resumes, or goes on with another step than the next.
type Ledger struct {
	Plan

	mu      sync.Mutex
	records map[Place]record
	serial  int   // of the latest record
	legs    []leg // by their starts; the first starts with the run
	reached Place // by the loop, as far as the ledger knows
}

// record is the share of one step.
type record struct {
	Counts
	serial int
}

// leg is some steps that were delivered one after the other.
type leg struct {
	start  mark
	folded mark  // the records before it may be gone
	offset []int // Count.All minus Plan.Taken, at each of its places
}

// mark is the counts at a place.
type mark struct {
	Place
	Counts
}

const (
	keptRecords = 1024 // beyond Plan.Ahead, since a program may save an earlier place than the latest
	keptLegs    = 32
)

// New returns the ledger of a run that begins.
func New(plan Plan) *Ledger {
	sources := len(plan.Taken(Place{}))
	start := mark{Counts: make(Counts, sources)}
	return &Ledger{Plan: plan, records: map[Place]record{}, legs: []leg{{start, start, make([]int, sources)}}}
}

// Record notes the share of a step that was read.
func (l *Ledger) Record(at Place, share Counts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.serial++
	l.records[at] = record{share, l.serial}
	if kept := keptRecords + l.Ahead; len(l.records) > 2*kept {
		l.fold(l.serial - kept)
	}
}

// fold drops the records before a serial number. The last leg keeps their sum.
func (l *Ledger) fold(serial int) {
	folded := &l.legs[len(l.legs)-1].folded
	folded.Counts = slices.Clone(folded.Counts)
	for r, ok := l.records[folded.Place]; ok && r.serial < serial; r, ok = l.records[folded.Place] {
		folded.add(r.Counts)
		folded.Place = l.After(folded.Place)
	}
	// Of the records that lie ahead, a worker may have made some a little earlier than this one.
	maps.DeleteFunc(l.records, func(at Place, r record) bool {
		return at.Before(folded.Place) && r.serial < serial || r.serial < serial-l.Ahead
	})
}

// At returns the counts before the step at a place.
func (l *Ledger) At(at Place) Counts {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts, complete := l.at(at)
	if complete && l.reached.Before(at) { // a loader of the program's own has delivered the steps
		l.reached = at
	}
	return counts
}

// at also reports whether it has found the record of each step.
func (l *Ledger) at(at Place) (_ Counts, complete bool) {
	leg := l.legs[0]
	for _, later := range l.legs {
		if !at.Before(later.start.Place) {
			leg = later
		}
	}
	sum := leg.folded
	if at.Before(sum.Place) {
		sum = leg.start
	}
	sum.Counts = slices.Clone(sum.Counts)
	for r, ok := l.records[sum.Place]; ok && sum.Before(at); r, ok = l.records[sum.Place] {
		sum.add(r.Counts)
		sum.Place = l.After(sum.Place)
	}
	complete = !sum.Before(at)
	taken := l.Taken(at)
	for id, rows := range taken {
		sum.Counts[id].All = max(0, rows+leg.offset[id])
	}
	if !complete {
		start := Place{leg.start.Epoch, leg.start.Step - leg.start.Step%l.Accumulation}
		for id, rows := range l.Taken(start) {
			sum.Counts[id].Lost = sum.Counts[id].Lost || taken[id] > rows || leg.start.Counts[id].All < sum.Counts[id].All
		}
	}
	return sum.Counts, complete
}

// Resume begins a leg with some counts. Without them, all steps before the place count as delivered,
// unless the ledger knows better.
func (l *Ledger) Resume(at Place, counts Counts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if counts == nil {
		counts, _ = l.at(at)
	}
	l.begin(at, counts)
}

// Jump notes that the loop has gone on at another place than the one that it had reached.
func (l *Ledger) Jump(from, to Place) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.jump(from, to)
}

// Deliver notes that the loop gets the step at a place.
func (l *Ledger) Deliver(at Place) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.jump(l.reached, at)
	l.reached = l.After(at)
}

func (l *Ledger) jump(from, to Place) {
	if from == to {
		return
	}
	if to.Before(from) && from == l.After(l.legs[len(l.legs)-1].start.Place) { // the program has only looked at one batch
		if counts, complete := l.at(to); complete {
			l.begin(to, counts)
			return
		}
	}
	counts, _ := l.at(from)
	l.begin(to, counts)
}

func (l *Ledger) begin(at Place, counts Counts) {
	offset := l.Taken(at)
	start := mark{at, counts.grown(len(offset))}
	for id := range offset {
		offset[id] = start.Counts[id].All - offset[id]
	}
	kept := 1
	for kept < len(l.legs) && l.legs[kept].start.Before(at) {
		kept++
	}
	l.legs = append(l.legs[:kept], leg{start, start, offset})
	if len(l.legs) > keptLegs {
		l.legs = slices.Delete(l.legs, 1, 2)
	}
	l.reached = at
}

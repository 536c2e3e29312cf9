package residency

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// order returns the steps of an epoch, without the first skip.
type order = func(epoch, skip int) iter.Seq[batch.Step]

// schedule knows when each chunk is needed next. An order is a pure function, so the schedule can
// compute the steps to come. It numbers them across epochs, from the step at which it started.
//
// The zero schedule has no order, and needs no chunk.
type schedule struct {
	order    order
	chunksOf func(rows []int, visit func(chunk int))

	at        position // of the latest step that was read
	now       int      // the number of that step
	lag       int      // how many steps before now may still be read
	stepsRead int

	next       func() (batch.Step, bool) // returns the step after the known ones
	stop       func()
	knownSteps int
	knownRows  int
	epochStart map[int]int    // the number of each epoch's step 0
	uses       map[int][]span // of each chunk
	upcoming   []need         // the beginnings of all uses, from now on
	checked    int            // nextMissing has found the chunks of upcoming[:checked] present
}

// span is a run of steps that need a chunk. It may have gaps of up to inFlight steps.
type span struct{ first, last int }

// need says that a chunk is needed from a step on.
type need struct{ chunk, step int }

const (
	never    = math.MaxInt // the number of a step that doesn't come
	inFlight = 8           // steps that a loader may read at once
	maxSkip  = 1000        // unknown steps that moveTo computes rather than start again

	// These bound the time and memory for looking ahead.
	maxSteps = 1 << 17
	maxRows  = 1 << 24
	maxNeeds = 1 << 19
)

// started reports whether there is an order, and one of its steps was read.
func (s *schedule) started() bool { return s.next != nil }

// moveTo moves now to a step that is being read. If the training loop has jumped there, the
// schedule starts again, and the numbers of steps change.
func (s *schedule) moveTo(to position) (jumped bool) {
	s.at = to
	start, known := s.epochStart[to.epoch]
	now := start + to.index
	if known && now >= s.now && now <= s.knownSteps+maxSkip {
		s.stepsRead += now - s.now
		s.now = now
		for len(s.upcoming) > 0 && s.upcoming[0].step < now {
			s.upcoming = s.upcoming[1:]
			s.checked = max(0, s.checked-1)
		}
		return false
	}
	if known && now > s.now { // the loop is fast, or few of its steps read this table
		s.stepsRead += min(now-s.now, s.stepsRead+maxLag)
	}
	s.close()
	*s = schedule{
		order:      s.order,
		chunksOf:   s.chunksOf,
		at:         to,
		lag:        s.lag,
		stepsRead:  s.stepsRead,
		epochStart: map[int]int{to.epoch: -to.index},
		uses:       map[int][]span{},
	}
	s.next, s.stop = iter.Pull(stepsFrom(s.order, to))
	return true
}

// stepsFrom yields the steps of an order from a position on, up to the first empty epoch.
func stepsFrom(order order, from position) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for epoch, skip := from.epoch, from.index; ; epoch, skip = epoch+1, 0 {
			empty := true
			for step := range order(epoch, skip) {
				empty = false
				step.Epoch = epoch
				if !yield(step) {
					return
				}
			}
			if empty && skip == 0 {
				return
			}
		}
	}
}

// extend adds the next step to the known ones. It returns false if the order has ended.
func (s *schedule) extend() bool {
	step, ok := s.next()
	if !ok {
		return false
	}
	number := s.knownSteps
	start, known := s.epochStart[step.Epoch]
	if !known {
		start = number
		s.epochStart[step.Epoch] = start
	}
	s.chunksOf(step.Samples, func(i int) {
		spans := s.uses[i]
		if n := len(spans); n > 0 && spans[n-1].last >= max(start, number-inFlight) {
			spans[n-1].last = number
			return
		}
		s.uses[i] = append(s.pending(spans), span{number, number})
		s.upcoming = append(s.upcoming, need{i, number})
	})
	s.knownSteps++
	s.knownRows += len(step.Samples)
	return true
}

// extendWithin is like extend, but stays within some steps and epochs from now, and within the
// bounds on time and memory.
func (s *schedule) extendWithin(steps, epochs int) bool {
	if _, reached := s.epochStart[s.at.epoch+epochs]; reached {
		return false
	}
	ahead := s.knownSteps - s.now
	rowsPerStep := s.knownRows / max(1, s.knownSteps)
	return ahead <= steps && ahead*rowsPerStep < maxRows && len(s.upcoming) < maxNeeds && s.extend()
}

// pending returns the spans that aren't over.
func (s *schedule) pending(spans []span) []span {
	for len(spans) > 0 && spans[0].last < s.now-s.lag {
		spans = spans[1:]
	}
	return spans
}

// lastInFlight returns the last of the steps that a loader may be reading now.
func (s *schedule) lastInFlight() int { return s.now + inFlight }

// nextUse returns the step that needs a chunk next, or never if no known step does.
func (s *schedule) nextUse(i int) int {
	if spans := s.pending(s.uses[i]); len(spans) > 0 {
		return max(spans[0].first, s.now)
	}
	return never
}

// lastUse returns the last known step that needs a chunk.
func (s *schedule) lastUse(i int) (step int, ok bool) {
	spans := s.uses[i]
	if len(spans) == 0 {
		return 0, false
	}
	return spans[len(spans)-1].last, true
}

// midway reports whether the training loop is in the middle of a chunk.
func (s *schedule) midway(i int) bool {
	return slices.ContainsFunc(s.uses[i], func(use span) bool { return use.first < s.now && s.lastInFlight() < use.last })
}

// sortForEviction sorts chunks so that the one that is needed last comes first, as in Bélády's
// algorithm. It looks ahead to the end of the next epoch. If that is too far, it guesses that the
// most recently used chunk is needed last.
func (s *schedule) sortForEviction(chunks []int) {
	type uses struct{ next, last int }
	keys := make(map[int]uses, len(chunks))
	for _, i := range chunks {
		for s.nextUse(i) == never && s.extendWithin(maxSteps, 2) {
		}
		last, _ := s.lastUse(i)
		keys[i] = uses{s.nextUse(i), last}
	}
	slices.SortFunc(chunks, func(i, j int) int {
		a, b := keys[i], keys[j]
		return cmp.Or(cmp.Compare(b.next, a.next), b.last-a.last, i-j)
	})
}

// done reports whether no step after the current one needs a chunk. The order must be finite.
func (s *schedule) done(i int) bool {
	if !s.started() {
		return false
	}
	for {
		if last, ok := s.lastUse(i); ok && last > s.now-s.lag {
			return false
		}
		if !s.extend() {
			return true
		}
	}
}

// horizon returns how many steps nextMissing looks ahead. It grows with the steps that were read,
// so that little is prefetched for a loop that has only begun.
func (s *schedule) horizon() int { return min(2+2*s.stepsRead, maxSteps/8) }

// nextMissing returns the first need within the horizon whose chunk isn't present. It stays in the
// current epoch, since the loop may not run another.
func (s *schedule) nextMissing(present func(chunk int) bool) (_ need, ok bool) {
	for ; ; s.checked++ {
		for s.checked == len(s.upcoming) {
			if !s.extendWithin(s.horizon(), 1) {
				return need{}, false
			}
		}
		n := s.upcoming[s.checked]
		end, known := s.epochStart[s.at.epoch+1]
		if known && n.step >= end || n.step > s.now+s.horizon() {
			return need{}, false
		}
		if n.step >= s.now && !present(n.chunk) {
			return n, true
		}
	}
}

// markMissing tells nextMissing that a chunk is no longer present.
func (s *schedule) markMissing(i int) {
	first, _ := slices.BinarySearchFunc(s.upcoming, s.nextUse(i), func(n need, step int) int { return cmp.Compare(n.step, step) })
	s.checked = min(s.checked, first)
}

// close ends the iterator over the steps.
func (s *schedule) close() {
	if s.started() {
		s.stop()
		s.next, s.stop = nil, nil
	}
}

package residency

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// order is a sampling order. It returns the steps of an epoch, omitting the first skip steps.
type order = func(epoch, skip int) iter.Seq[batch.Step]

// schedule predicts when each chunk will be needed next. A sampling order is a pure function, so future steps can be
// computed in advance. Steps are numbered consecutively across epochs, from the step at which the schedule started.
//
// The zero value has no sampling order, and reports that no chunk is needed.
type schedule struct {
	order    order
	chunksOf func(rows []int, visit func(chunk int))

	pos       position // position of the most recently read step
	current   int      // step number that corresponds to pos
	lag       int      // how many steps before the current one may still be read
	stepsRead int

	next       func() (batch.Step, bool) // computes the next step of the lookahead
	stop       func()
	knownSteps int
	knownRows  int
	epochStart map[int]int    // step number at which each epoch starts
	uses       map[int][]span // ranges of steps that need each chunk
	upcoming   []chunkUse     // start of every future range in uses, in step order
	checked    int            // nextMissing has already checked upcoming[:checked]
}

// span is an inclusive range of steps during which a chunk is needed. It may contain gaps of up to maxInFlight steps.
type span struct{ first, last int }

// chunkUse records that a chunk is needed starting at a given step.
type chunkUse struct{ chunk, step int }

const (
	never       = math.MaxInt // a step number that is never reached
	maxInFlight = 8           // number of steps that a loader may read concurrently
	maxSkip     = 1000        // how far moveTo may advance past the lookahead without restarting

	// These limits bound the time and memory spent on looking ahead.
	maxSteps    = 1 << 17
	maxRows     = 1 << 24
	maxUpcoming = 1 << 19
)

// hasStarted reports whether a sampling order is set and at least one step has been read.
func (s *schedule) hasStarted() bool { return s.next != nil }

// moveTo makes pos the current step. If the training loop has jumped backward or far ahead, moveTo restarts the
// schedule, which renumbers the steps, and returns true.
func (s *schedule) moveTo(pos position) (jumped bool) {
	s.pos = pos
	start, known := s.epochStart[pos.epoch]
	now := start + pos.index
	if known && now >= s.current && now <= s.knownSteps+maxSkip {
		s.stepsRead += now - s.current
		s.current = now
		for len(s.upcoming) > 0 && s.upcoming[0].step < now {
			s.upcoming = s.upcoming[1:]
			s.checked = max(0, s.checked-1)
		}
		return false
	}
	if known && now > s.current { // the training loop is fast, or few of its steps read this table
		s.stepsRead += min(now-s.current, s.stepsRead+maxLag)
	}
	s.close()
	*s = schedule{
		order:      s.order,
		chunksOf:   s.chunksOf,
		pos:        pos,
		lag:        s.lag,
		stepsRead:  s.stepsRead,
		epochStart: map[int]int{pos.epoch: -pos.index},
		uses:       map[int][]span{},
	}
	s.next, s.stop = iter.Pull(stepsFrom(s.order, pos))
	return true
}

// stepsFrom yields the steps of a sampling order, starting at the given position and continuing across epochs until
// an epoch is empty.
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

// extend looks one more step ahead, and records which chunks that step needs. It returns false if there are no more
// steps.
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
		if n := len(spans); n > 0 && spans[n-1].last >= max(start, number-maxInFlight) {
			spans[n-1].last = number
			return
		}
		s.uses[i] = append(s.dropFinished(spans), span{number, number})
		s.upcoming = append(s.upcoming, chunkUse{i, number})
	})
	s.knownSteps++
	s.knownRows += len(step.Samples)
	return true
}

// extendWithin looks one more step ahead, unless the lookahead already covers the given number of steps or epochs, or
// has reached its size limits. It reports whether a step was added.
func (s *schedule) extendWithin(steps, epochs int) bool {
	if _, reached := s.epochStart[s.pos.epoch+epochs]; reached {
		return false
	}
	ahead := s.knownSteps - s.current
	rowsPerStep := s.knownRows / max(1, s.knownSteps)
	return ahead <= steps && ahead*rowsPerStep < maxRows && len(s.upcoming) < maxUpcoming && s.extend()
}

// dropFinished returns spans without the leading step ranges that all readers have already passed.
func (s *schedule) dropFinished(spans []span) []span {
	for len(spans) > 0 && spans[0].last < s.current-s.lag {
		spans = spans[1:]
	}
	return spans
}

// lastInFlight returns the highest step number that a loader may currently be reading.
func (s *schedule) lastInFlight() int { return s.current + maxInFlight }

// nextUse returns the next step that needs chunk i, or the constant never if no step in the lookahead does.
func (s *schedule) nextUse(i int) int {
	if spans := s.dropFinished(s.uses[i]); len(spans) > 0 {
		return max(spans[0].first, s.current)
	}
	return never
}

// lastUse returns the last step computed so far that needs chunk i. ok is false if there is none.
func (s *schedule) lastUse(i int) (step int, ok bool) {
	spans := s.uses[i]
	if len(spans) == 0 {
		return 0, false
	}
	return spans[len(spans)-1].last, true
}

// isPartlyRead reports whether the training loop has started reading chunk i, and will keep reading it beyond the
// steps now in flight.
func (s *schedule) isPartlyRead(i int) bool {
	return slices.ContainsFunc(s.uses[i], func(use span) bool { return use.first < s.current && s.lastInFlight() < use.last })
}

// sortForEviction sorts chunks by their next use, furthest first, as in Bélády's algorithm. It looks ahead at most to
// the end of the next epoch. Among chunks with no known next use, the most recently used comes first.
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

// isFinished reports whether no future step needs chunk i. The sampling order must be finite.
func (s *schedule) isFinished(i int) bool {
	if !s.hasStarted() {
		return false
	}
	for {
		if last, ok := s.lastUse(i); ok && last > s.current-s.lag {
			return false
		}
		if !s.extend() {
			return true
		}
	}
}

// horizon returns how many steps ahead to prefetch. It grows with the number of steps read, so that little is
// prefetched when training has only just begun.
func (s *schedule) horizon() int { return min(2+2*s.stepsRead, maxSteps/8) }

// nextMissing returns the earliest upcoming use of a chunk for which isPresent returns false. It searches at most
// s.horizon() steps ahead, and only in the current epoch, since there may not be another.
func (s *schedule) nextMissing(isPresent func(chunk int) bool) (_ chunkUse, ok bool) {
	for ; ; s.checked++ {
		for s.checked == len(s.upcoming) {
			if !s.extendWithin(s.horizon(), 1) {
				return chunkUse{}, false
			}
		}
		n := s.upcoming[s.checked]
		end, known := s.epochStart[s.pos.epoch+1]
		if known && n.step >= end || n.step > s.current+s.horizon() {
			return chunkUse{}, false
		}
		if n.step >= s.current && !isPresent(n.chunk) {
			return n, true
		}
	}
}

// markMissing rewinds the search position of nextMissing after chunk i has been closed, so that the chunk can be
// prefetched again.
func (s *schedule) markMissing(i int) {
	first, _ := slices.BinarySearchFunc(s.upcoming, s.nextUse(i), func(n chunkUse, step int) int { return cmp.Compare(n.step, step) })
	s.checked = min(s.checked, first)
}

// close stops the lookahead iterator.
func (s *schedule) close() {
	if s.hasStarted() {
		s.stop()
		s.next, s.stop = nil, nil
	}
}

package sampler

import (
	"slices"
	"sync/atomic"
)

// supply is the samples that a source has yet to give: the passes that it has begun, and then whole
// epochs of its order, without end. Both are numbered together, from 0.
type supply struct {
	begun []pass
	order Order
	seed  uint64
	epoch int // of the first whole pass
	slots int
	rows  int // of the source
}

func (s supply) pass(number int) pass {
	if number < len(s.begun) {
		return s.begun[number]
	}
	return wholePass(s.order, s.seed, s.epoch+number-len(s.begun), s.slots, 0)
}

// find returns the number of the pass that has sample i of the supply.
func (s supply) find(i int) (number int) {
	for number, p := range s.begun {
		if i -= p.n; i < 0 {
			return number
		}
	}
	return len(s.begun) + i/s.order.Len()
}

// start returns how many samples come before a pass.
func (s supply) start(number int) (samples int) {
	for _, p := range s.begun[:min(number, len(s.begun))] {
		samples += p.n
	}
	return samples + max(0, number-len(s.begun))*s.order.Len()
}

// from returns the supply from a pass on.
func (s supply) from(number int) supply {
	s.epoch += max(0, number-len(s.begun))
	s.begun = s.begun[min(number, len(s.begun)):]
	return s
}

// afterSlots returns what is left of a new supply after each slot of a slotMixture has read its own
// samples. Such slots end an epoch at different times, so several passes may have begun.
func (s supply) afterSlots(read []int) supply {
	ahead := func(slot, epoch int) int { return read[slot] - startOf(s.order, s.slots, slot, epoch) }
	anySlot := func(holds func(slot int) bool) bool {
		for slot := range s.slots {
			if holds(slot) {
				return true
			}
		}
		return false
	}
	s.epoch = total(read) / s.order.Len()
	for anySlot(func(slot int) bool { return ahead(slot, s.epoch) < 0 }) {
		s.epoch--
	}
	for ; anySlot(func(slot int) bool { return ahead(slot, s.epoch) > 0 }); s.epoch++ {
		rest := wholePass(s.order, s.seed, s.epoch, s.slots, 0).without(func(slot int) int { return ahead(slot, s.epoch) })
		if rest.n > 0 {
			s.begun = append(s.begun, rest)
		}
	}
	return s
}

// tap gives the samples of a supply to the draws of one part of a mixture, pass after pass.
type tap struct {
	supply
	schedule schedule
	part     int
	bySlot   []int // the draws that the schedule has before the first one of this tap
	before   int   // their sum
}

func newTap(s supply, schedule schedule, part int, before []int) tap {
	return tap{s, schedule, part, before, total(before)}
}

// dealtPass is a pass in which each slot has a sample for each of its draws from first to end-1.
type dealtPass struct {
	pass
	number     int
	first, end []int
	samples    func(slot, k int) int // set by tapReader
}

// deal returns a pass, dealt so that all slots finish it before any begins the next.
func (t tap) deal(number int) *dealtPass {
	p := &dealtPass{number: number, first: t.bySlot}
	if number > 0 {
		p.first = t.schedule.first(t.part, t.before+t.start(number))
	}
	p.end = t.schedule.first(t.part, t.before+t.start(number+1))
	p.pass = t.pass(number).deal(func(slot int) int { return p.end[slot] - p.first[slot] })
	return p
}

// rest returns the supply that is left when each slot of the schedule has had some draws.
func (t tap) rest(draws []int) supply {
	given := total(draws) - t.before
	number := t.find(given)
	if given == t.start(number) {
		return t.from(number)
	}
	p := t.deal(number)
	unread := p.without(func(slot int) int { return draws[slot] - p.first[slot] })
	rest := t.from(number + 1)
	rest.begun = slices.Concat([]pass{unread}, rest.begun)
	return rest
}

// tapReader reads a tap. It is safe for concurrent use.
type tapReader struct {
	tap
	recent []atomic.Pointer[dealtPass] // positions may be read in any order
}

func newTapReader(t tap) *tapReader {
	inStep := t.slots / t.order.Len() // a tiny source ends several passes in one step
	return &tapReader{t, make([]atomic.Pointer[dealtPass], min(64, 4+4*inStep))}
}

// sample returns the sample of a draw.
func (r *tapReader) sample(d draw) int {
	number := r.find(max(0, d.about-r.before))
	for {
		switch p := r.dealt(number); {
		case d.earlier < p.first[d.slot]:
			number--
		case d.earlier >= p.end[d.slot]:
			number++
		default:
			return p.samples(p.find(d.slot, d.earlier-p.first[d.slot]))
		}
	}
}

func (r *tapReader) dealt(number int) *dealtPass {
	recent := &r.recent[number%len(r.recent)]
	p := recent.Load()
	if p == nil || p.number != number {
		p = r.deal(number)
		p.samples = p.open()
		recent.Store(p)
	}
	return p
}

package sampler

import (
	"slices"
	"sync/atomic"
)

// sourceQueue is the samples that a source has yet to give: the rest of the epochs that it has begun,
// and then whole epochs of its order, without end. Both are numbered together, from 0.
type sourceQueue struct {
	begun []unreadEpoch
	order Order
	seed  uint64
	epoch int // of the first whole epoch
	slots int
	rows  int // of the source
}

func (s sourceQueue) unreadEpoch(number int) unreadEpoch {
	if number < len(s.begun) {
		return s.begun[number]
	}
	return wholeEpoch(s.order, s.seed, s.epoch+number-len(s.begun), s.slots, 0)
}

// find returns the number of the epoch that has sample i of the queue.
func (s sourceQueue) find(i int) (number int) {
	for number, p := range s.begun {
		if i -= p.n; i < 0 {
			return number
		}
	}
	return len(s.begun) + i/s.order.Len()
}

// start returns how many samples come before an epoch.
func (s sourceQueue) start(number int) (samples int) {
	for _, p := range s.begun[:min(number, len(s.begun))] {
		samples += p.n
	}
	return samples + max(0, number-len(s.begun))*s.order.Len()
}

// from returns the queue from an epoch on.
func (s sourceQueue) from(number int) sourceQueue {
	s.epoch += max(0, number-len(s.begun))
	s.begun = s.begun[min(number, len(s.begun)):]
	return s
}

// afterSlots returns what is left of a new queue after each slot of a slotMixture has read its own
// samples. Such slots end an epoch at different times, so several epochs may have begun.
func (s sourceQueue) afterSlots(read []int) sourceQueue {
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
		rest := wholeEpoch(s.order, s.seed, s.epoch, s.slots, 0).without(func(slot int) int { return ahead(slot, s.epoch) })
		if rest.n > 0 {
			s.begun = append(s.begun, rest)
		}
	}
	return s
}

// dealer gives the samples of a queue to the draws of one component of a mixture, epoch after epoch.
type dealer struct {
	sourceQueue
	schedule  schedule
	component int
	bySlot    []int // the draws that the schedule has before the first one of this dealer
	before    int   // their sum
}

func newDealer(s sourceQueue, schedule schedule, component int, before []int) dealer {
	return dealer{s, schedule, component, before, total(before)}
}

// dealtEpoch is an epoch in which each slot has a sample for each of its draws from first to end-1.
type dealtEpoch struct {
	unreadEpoch
	number     int
	first, end []int
	samples    func(slot, k int) int // set by dealerReader
}

// deal returns an epoch, dealt so that all slots finish it before any begins the next.
func (t dealer) deal(number int) *dealtEpoch {
	p := &dealtEpoch{number: number, first: t.bySlot}
	if number > 0 {
		p.first = t.schedule.first(t.component, t.before+t.start(number))
	}
	p.end = t.schedule.first(t.component, t.before+t.start(number+1))
	p.unreadEpoch = t.unreadEpoch(number).deal(func(slot int) int { return p.end[slot] - p.first[slot] })
	return p
}

// rest returns the queue that is left when each slot of the schedule has had some draws.
func (t dealer) rest(draws []int) sourceQueue {
	given := total(draws) - t.before
	number := t.find(given)
	if given == t.start(number) {
		return t.from(number)
	}
	p := t.deal(number)
	unread := p.without(func(slot int) int { return draws[slot] - p.first[slot] })
	rest := t.from(number + 1)
	rest.begun = slices.Concat([]unreadEpoch{unread}, rest.begun)
	return rest
}

// dealerReader reads a dealer. It is safe for concurrent use.
type dealerReader struct {
	dealer
	recent []atomic.Pointer[dealtEpoch] // positions may be read in any order
}

func newDealerReader(t dealer) *dealerReader {
	inStep := t.slots / t.order.Len() // a tiny source ends several epochs in one step
	return &dealerReader{t, make([]atomic.Pointer[dealtEpoch], min(64, 4+4*inStep))}
}

// sample returns the sample of a draw.
func (r *dealerReader) sample(d draw) int {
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

func (r *dealerReader) dealt(number int) *dealtEpoch {
	recent := &r.recent[number%len(r.recent)]
	p := recent.Load()
	if p == nil || p.number != number {
		p = r.deal(number)
		p.samples = p.open()
		recent.Store(p)
	}
	return p
}

package sampler

import (
	"slices"
	"sync/atomic"
)

// This file decides which sample a [Staged] mixture reads each time it draws from a source.
//
// Draws are counted per slot. With streaming orders, a slot is one row of the global batch, which reads
// its own shards; otherwise there is a single slot. The mixture's schedule decides when each slot draws
// from the source, a sourceQueue lists the source's unread samples, and a dealer matches the two.

// A sourceQueue is the infinite sequence of a source's unread samples: first the remainders of partly read
// epochs, and then whole epochs. Its methods identify an epoch by its index in the queue, starting at 0.
type sourceQueue struct {
	partlyRead []unreadEpoch // the remainders of epochs; each lists its n unread samples by slot
	order      Order
	seed       uint64
	epoch      int // the order's epoch number for the first whole epoch
	slots      int // number of slots
	rows       int // number of rows in the source
}

// unreadEpoch returns the epoch at the given index.
func (q sourceQueue) unreadEpoch(index int) unreadEpoch {
	if index < len(q.partlyRead) {
		return q.partlyRead[index]
	}
	return wholeEpoch(q.order, q.seed, q.epoch+index-len(q.partlyRead), q.slots, 0)
}

// find returns the index of the epoch that contains the queue's i-th sample.
func (q sourceQueue) find(i int) (index int) {
	for index, e := range q.partlyRead {
		if i < e.n {
			return index
		}
		i -= e.n
	}
	return len(q.partlyRead) + i/q.order.Len()
}

// start returns the number of samples in the queue before the epoch at the given index.
func (q sourceQueue) start(index int) (samples int) {
	for _, e := range q.partlyRead[:min(index, len(q.partlyRead))] {
		samples += e.n
	}
	return samples + max(0, index-len(q.partlyRead))*q.order.Len()
}

// from returns the queue without the epochs before the given index.
func (q sourceQueue) from(index int) sourceQueue {
	q.epoch += max(0, index-len(q.partlyRead))
	q.partlyRead = q.partlyRead[min(index, len(q.partlyRead)):]
	return q
}

// afterSlots returns what remains of the queue after each slot has read the first read[slot] of its own samples,
// without a dealer. The slots may then be in different epochs, so several epochs can be partly read.
// q must start at the beginning of epoch 0.
//
// For example, if two slots have 10 samples per epoch each and read is [7, 12], the queue starts with
// slot 0's last 3 samples of epoch 0, followed by epoch 1 without slot 1's first 2 samples.
func (q sourceQueue) afterSlots(read []int) sourceQueue {
	// ahead returns how far a slot has read past the start of an epoch. It is negative if the slot is not there yet.
	ahead := func(slot, epoch int) int { return read[slot] - epochStartInSlot(q.order, q.slots, slot, epoch) }
	anySlot := func(test func(slot int) bool) bool {
		for slot := range q.slots {
			if test(slot) {
				return true
			}
		}
		return false
	}
	// Go back from the average epoch to the epoch of the slowest slot.
	epoch := total(read) / q.order.Len()
	for anySlot(func(slot int) bool { return ahead(slot, epoch) < 0 }) {
		epoch--
	}
	// From there, keep the unread part of every epoch that some slot has started.
	for anySlot(func(slot int) bool { return ahead(slot, epoch) > 0 }) {
		whole := wholeEpoch(q.order, q.seed, epoch, q.slots, 0)
		rest := whole.without(func(slot int) int { return ahead(slot, epoch) })
		if rest.n > 0 {
			q.partlyRead = append(q.partlyRead, rest)
		}
		epoch++
	}
	q.epoch = epoch // the first one that no slot has started
	return q
}

// A dealer assigns the samples in a source's queue to the schedule's draws from that source.
// The queue may start partway through the schedule. The draws before that point, the prior draws, get no samples.
type dealer struct {
	sourceQueue
	schedule    schedule
	component   int   // index of the source in the schedule's mixture
	priorBySlot []int // for each slot, the number of draws that precede the start of the queue
	priorDraws  int   // sum of priorBySlot
}

func newDealer(q sourceQueue, schedule schedule, component int, priorBySlot []int) dealer {
	return dealer{q, schedule, component, priorBySlot, total(priorBySlot)}
}

// A dealtEpoch is an epoch whose samples are assigned to draws.
type dealtEpoch struct {
	unreadEpoch
	index      int                   // index in the queue
	first, end []int                 // the epoch serves each slot's draws in [first[slot], end[slot])
	samples    func(slot, k int) int // the result of unreadEpoch.open; nil until dealerReader.dealt sets it
}

// deal assigns the epoch at the given index to draws. If the epoch holds samples a to b of the queue, it serves
// draws a to b, whichever slots make them. So all slots finish an epoch before any slot starts the next.
func (dl dealer) deal(index int) *dealtEpoch {
	// The queue's first epoch starts right after the prior draws. A later one starts where its predecessor ends.
	e := &dealtEpoch{index: index, first: dl.priorBySlot}
	if index > 0 {
		e.first = dl.schedule.firstDrawsBySlot(dl.component, dl.priorDraws+dl.start(index))
	}
	e.end = dl.schedule.firstDrawsBySlot(dl.component, dl.priorDraws+dl.start(index+1))
	// Move samples between slots, so that each has exactly as many samples as draws.
	e.unreadEpoch = dl.unreadEpoch(index).rebalance(func(slot int) int { return e.end[slot] - e.first[slot] })
	return e
}

// rest returns what remains of the queue once each slot has made draws[slot] draws in total.
func (dl dealer) rest(draws []int) sourceQueue {
	consumed := total(draws) - dl.priorDraws
	index := dl.find(consumed)
	if atEpochBoundary := consumed == dl.start(index); atEpochBoundary {
		return dl.from(index)
	}
	e := dl.deal(index)
	unread := e.without(func(slot int) int { return draws[slot] - e.first[slot] })
	rest := dl.from(index + 1)
	rest.partlyRead = slices.Concat([]unreadEpoch{unread}, rest.partlyRead)
	return rest
}

// A dealerReader looks up the samples of a dealer. It is safe for concurrent use.
type dealerReader struct {
	dealer
	recent []atomic.Pointer[dealtEpoch] // cache of dealt epochs, because positions may be read in any order
}

func newDealerReader(dl dealer) *dealerReader {
	epochsPerStep := dl.slots / dl.order.Len() // a tiny source goes through several epochs in one step
	cacheSize := min(64, 4+4*epochsPerStep)    // the epochs of about four steps
	return &dealerReader{dl, make([]atomic.Pointer[dealtEpoch], cacheSize)}
}

// sample returns the sample for a draw, which is number d.earlier among the draws of d.slot from this source.
// It guesses the epoch from d.estimatedTotal, the approximate number of earlier draws by all slots,
// and then moves to the epoch that serves the draw.
func (r *dealerReader) sample(d draw) int {
	index := r.find(max(0, d.estimatedTotal-r.priorDraws))
	for {
		switch e := r.dealt(index); {
		case d.earlier < e.first[d.slot]:
			index--
		case d.earlier >= e.end[d.slot]:
			index++
		default:
			// The sample may have been moved here from a different slot.
			originalSlot, k := e.find(d.slot, d.earlier-e.first[d.slot])
			return e.samples(originalSlot, k)
		}
	}
}

// dealt is like deal, but caches the result.
func (r *dealerReader) dealt(index int) *dealtEpoch {
	recent := &r.recent[index%len(r.recent)]
	e := recent.Load()
	if e == nil || e.index != index {
		e = r.deal(index)
		e.samples = e.open()
		recent.Store(e)
	}
	return e
}

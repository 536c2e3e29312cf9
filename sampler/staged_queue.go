package sampler

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// A sourceQueue is the infinite sequence of the unread samples of one source in a [Staged] mixture. It starts with
// the remainders of any partly read epochs, and continues with whole epochs of the source's order.
// Below, index counts epochs from the front of the queue, whereas epoch is the order's epoch number.
//
// Within each epoch, the samples are divided among slots. With streaming orders, a slot is one row of the
// global batch, which reads its own shards; otherwise there is a single slot.
type sourceQueue struct {
	partlyRead      []unreadEpoch
	firstWholeEpoch int // the order's epoch number for the first whole epoch

	order Order
	seed  uint64
	slots int // number of slots
	rows  int // number of rows in the source
}

// epochAt returns the unread samples of the epoch at the given index, where 0 is the front of the queue.
func (q sourceQueue) epochAt(index int) unreadEpoch {
	if index < len(q.partlyRead) {
		return q.partlyRead[index]
	}
	return q.fullEpoch(q.firstWholeEpoch + index - len(q.partlyRead))
}

// fullEpoch returns all samples in the given epoch of the dataset. epoch is an epoch number, not an index into the
// queue.
func (q sourceQueue) fullEpoch(epoch int) unreadEpoch {
	const noOffset = 0 // keep the source's own sample indices
	return wholeEpoch(q.order, q.seed, epoch, q.slots, noOffset)
}

// epochIndexOf returns the index of the epoch that contains the queue's i-th sample.
func (q sourceQueue) epochIndexOf(i int) int {
	for index, e := range q.partlyRead {
		if i < e.size {
			return index
		}
		i -= e.size
	}
	return len(q.partlyRead) + i/q.order.Len()
}

// samplesBefore returns the number of samples in the epochs before the given index.
func (q sourceQueue) samplesBefore(index int) (samples int) {
	partial, whole := q.countEpochs(index)
	for _, e := range q.partlyRead[:partial] {
		samples += e.size
	}
	return samples + whole*q.order.Len()
}

// skipEpochs returns a copy of q without its first n epochs.
func (q sourceQueue) skipEpochs(n int) sourceQueue {
	partial, whole := q.countEpochs(n)
	q.partlyRead = q.partlyRead[partial:]
	q.firstWholeEpoch += whole
	return q
}

// countEpochs returns how many of the first n epochs in the queue are partly read, and how many are entirely unread.
func (q sourceQueue) countEpochs(n int) (partial, whole int) {
	partial = min(n, len(q.partlyRead))
	return partial, n - partial
}

// skipStandaloneReads returns a copy of q without the numRead samples that were read while the dataset was used on its
// own, before it joined a mixture. runSeed is the shuffle seed from that time. q must start at epoch 0.
func (q sourceQueue) skipStandaloneReads(runSeed uint64, numRead int) sourceQueue {
	n := q.order.Len()
	if epoch, pos := numRead/n, numRead%n; pos > 0 {
		q.partlyRead = []unreadEpoch{restOfEpoch(q.order, runSeed, epoch, q.slots, pos)}
	}
	q.firstWholeEpoch = intmath.CeilDiv(numRead, n)
	return q
}

// skipPerSlot returns a copy of q without the first read[slot] samples of each batch slot. The slots may then be in
// different epochs, so several epochs can be partly read. q must start at epoch 0.
//
// For example, if two slots have 10 samples per epoch each and read is [7, 12], the queue starts with
// slot 0's last 3 samples of epoch 0, followed by epoch 1 without slot 1's first 2 samples.
func (q sourceQueue) skipPerSlot(read []int) sourceQueue {
	// progress returns how far a slot has read past the start of an epoch. It is negative if the slot is not there yet.
	progress := func(slot, epoch int) int {
		return read[slot] - ordering.EpochStartInSlot(q.order, q.slots, slot, epoch)
	}

	// Go back from the average epoch to the epoch of the slowest slot.
	epoch := intmath.Sum(read) / q.order.Len()
	for q.anySlot(func(slot int) bool { return progress(slot, epoch) < 0 }) {
		epoch--
	}
	// From there, keep the unread part of every epoch that some slot has started.
	for q.anySlot(func(slot int) bool { return progress(slot, epoch) > 0 }) {
		// A slot that has not reached this epoch keeps all its samples, and one that has passed it keeps none.
		rest := q.fullEpoch(epoch).skip(func(slot int) int { return progress(slot, epoch) })
		if rest.size > 0 {
			q.partlyRead = append(q.partlyRead, rest)
		}
		epoch++
	}
	q.firstWholeEpoch = epoch
	return q
}

// anySlot reports whether test is true for at least one slot.
func (q sourceQueue) anySlot(test func(slot int) bool) bool {
	for slot := range q.slots {
		if test(slot) {
			return true
		}
	}
	return false
}

package sampler

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// An unreadEpoch is an immutable list of the unread samples in one epoch of one source of a [Staged] mixture.
//
// The samples are divided among slots. With streaming orders, a slot is one row of the global batch;
// otherwise there is a single slot. The source's order assigns each sample to one slot, its home slot, and the sample
// is identified by that slot and its index k there. rebalance may give a sample to another slot to read.
type unreadEpoch struct {
	bySlot [][]sampleRange // the samples that each slot has yet to read
	size   int             // total number of those samples

	// newLookup creates the function that maps (homeSlot, k) to a sample index. That may require a shuffle,
	// so it is put off until a sample is read.
	newLookup func() ordering.SlotLookup
}

// A sampleRange identifies n consecutive samples of homeSlot, starting at index first.
type sampleRange struct{ homeSlot, first, n int }

// wholeEpoch returns all samples in the given epoch of order, distributed over the batch slots and marked as unread.
// offset is added to every sample index.
func wholeEpoch(order Order, seed uint64, epoch, slots, offset int) unreadEpoch {
	// This lookup counts k across epochs: a slot with 10 samples per epoch has k = 20 to 29 in epoch 2.
	newLookup := func() ordering.SlotLookup {
		at := ordering.SlotSequencesOf(order, seed, slots)
		return func(homeSlot, k int) int { return offset + at(homeSlot, k) }
	}
	return newUnreadEpoch(slots, newLookup, func(slot int) (first, end int) {
		return ordering.EpochStartInSlot(order, slots, slot, epoch), ordering.EpochStartInSlot(order, slots, slot, epoch+1)
	})
}

// restOfEpoch returns the samples that remain in the given epoch of order after the first pos were read. It is used
// when a dataset that was being read on its own joins a mixture mid-epoch.
func restOfEpoch(order Order, seed uint64, epoch, slots, pos int) unreadEpoch {
	layout := ordering.SlotLayout{Length: order.Len(), Slots: slots} // says which slot each position belongs to
	// This lookup counts k from the start of the epoch.
	newLookup := func() ordering.SlotLookup {
		at := order.Epoch(seed, epoch)
		return func(homeSlot, k int) int { return at(layout.Position(homeSlot, k)) }
	}
	return newUnreadEpoch(slots, newLookup, func(slot int) (first, end int) {
		return layout.SamplesBefore(slot, pos), layout.SamplesInEpoch(slot)
	})
}

// newUnreadEpoch returns the list of an epoch's unread samples, calling unreadRange to find which samples remain in
// each batch slot. newLookup creates the function that computes sample indices; it is not called until a sample is
// read.
func newUnreadEpoch(slots int, newLookup func() ordering.SlotLookup, unreadRange func(slot int) (first, end int)) unreadEpoch {
	e := unreadEpoch{newLookup: newLookup, bySlot: make([][]sampleRange, slots)}
	ranges := make([]sampleRange, slots) // one allocation for all slots
	for slot := range slots {
		if first, end := unreadRange(slot); first < end {
			ranges[slot] = sampleRange{homeSlot: slot, first: first, n: end - first}
			e.bySlot[slot] = slices.Clip(ranges[slot : slot+1])
			e.size += end - first
		}
	}
	return e
}

// find locates the i-th unread sample of a batch slot. Samples can be moved between slots, so it returns the slot that
// the sample originally belonged to, and the sample's index k in that slot.
func (e unreadEpoch) find(slot, i int) (homeSlot, k int) {
	ranges := e.bySlot[slot]
	for i >= ranges[0].n {
		i -= ranges[0].n
		ranges = ranges[1:]
	}
	return ranges[0].homeSlot, ranges[0].first + i
}

// skip returns a copy of e without the first count(slot) samples of each batch slot.
func (e unreadEpoch) skip(count func(slot int) int) unreadEpoch {
	rest := unreadEpoch{newLookup: e.newLookup, bySlot: make([][]sampleRange, len(e.bySlot))}
	for slot, ranges := range e.bySlot {
		_, rest.bySlot[slot] = splitRanges(ranges, count(slot))
		rest.size += countSamples(rest.bySlot[slot])
	}
	return rest
}

// rebalance returns a copy of e in which each batch slot holds size(slot) samples. The sizes must add up to e.size.
// Surplus samples fill the deficits in slot order, so that samples move to nearby slots. For example, going from sizes
// 5 1 3 to 3 3 3 moves the last two samples of slot 0 to slot 1.
func (e unreadEpoch) rebalance(size func(slot int) int) unreadEpoch {
	balanced := unreadEpoch{newLookup: e.newLookup, bySlot: make([][]sampleRange, len(e.bySlot)), size: e.size}
	var spare []sampleRange
	for slot, ranges := range e.bySlot {
		kept, surplus := splitRanges(ranges, size(slot))
		balanced.bySlot[slot] = kept
		spare = append(spare, surplus...)
	}
	for slot, kept := range balanced.bySlot {
		if deficit := size(slot) - countSamples(kept); deficit > 0 {
			var taken []sampleRange
			taken, spare = splitRanges(spare, deficit)
			balanced.bySlot[slot] = slices.Concat(kept, taken)
		}
	}
	return balanced
}

// splitRanges splits ranges after the first n samples. If there are fewer, tail is empty.
func splitRanges(ranges []sampleRange, n int) (head, tail []sampleRange) {
	whole := 0   // number of ranges that go to head in full
	missing := n // number of samples that head still requires
	for whole < len(ranges) && ranges[whole].n <= missing {
		missing -= ranges[whole].n
		whole++
	}
	if missing <= 0 || whole == len(ranges) {
		return ranges[:whole], ranges[whole:]
	}
	cut := ranges[whole] // the split falls inside this range
	before := sampleRange{homeSlot: cut.homeSlot, first: cut.first, n: missing}
	after := sampleRange{homeSlot: cut.homeSlot, first: cut.first + missing, n: cut.n - missing}
	return slices.Concat(ranges[:whole], []sampleRange{before}), slices.Concat([]sampleRange{after}, ranges[whole+1:])
}

// countSamples returns the total number of samples in ranges.
func countSamples(ranges []sampleRange) (n int) {
	for _, r := range ranges {
		n += r.n
	}
	return n
}

package sampler

import "slices"

// An unreadEpoch is an immutable list of the unread samples in one epoch of one source of a [Staged] mixture.
//
// The samples are divided among slots. With streaming orders, a slot is one row of the global batch;
// otherwise there is a single slot. A sample is identified by (slot, k): the k-th sample that the source's order
// assigns to that slot. Only open's function interprets k, so each constructor chooses where k starts counting.
// Each slot starts with its own samples, but rebalance may move some to other slots.
type unreadEpoch struct {
	// open creates the function that maps (slot, k) to a sample index. That may require a shuffle,
	// so it is put off until a sample is read.
	open func() func(slot, k int) int

	slots [][]run // the samples that each slot has yet to read
	n     int     // total number of samples in all runs
}

// A run stands for the n consecutive samples (slot, first) to (slot, first+n-1). Its slot is the one that
// the samples originally belonged to, even after rebalance has moved the run to a different slot's list.
type run struct{ slot, first, n int }

// newUnreadEpoch returns an epoch in which each slot reads its own samples, in the range [first, end) from span.
func newUnreadEpoch(slots int, open func() func(slot, k int) int, span func(slot int) (first, end int)) unreadEpoch {
	e := unreadEpoch{open: open, slots: make([][]run, slots)}
	runs := make([]run, slots)
	for slot := range slots {
		if first, end := span(slot); first < end {
			runs[slot] = run{slot, first, end - first}
			e.slots[slot] = runs[slot : slot+1 : slot+1] // just this run; all slots share one allocation
			e.n += end - first
		}
	}
	return e
}

// wholeEpoch returns a completely unread epoch of an order. Here k counts across epochs: a slot with 10 samples
// per epoch has k = 20 to 29 in epoch 2.
//
// offset is added to every sample index. It is 0 unless the order covers only rows that were appended to a source.
func wholeEpoch(order Order, seed uint64, epoch, slots, offset int) unreadEpoch {
	open := func() func(slot, k int) int {
		at := slotSequencesOf(order, seed, slots)
		return func(slot, k int) int { return offset + at(slot, k) }
	}
	return newUnreadEpoch(slots, open, func(slot int) (first, end int) {
		return epochStartInSlot(order, slots, slot, epoch), epochStartInSlot(order, slots, slot, epoch+1)
	})
}

// restOfEpoch returns the part of an epoch from pos on, for an order that was read directly, outside a mixture.
// Here k counts from the start of this epoch.
func restOfEpoch(order Order, seed uint64, epoch, slots, pos int) unreadEpoch {
	g := grid{n: order.Len(), slots: slots} // divides the epoch's positions among the slots
	open := func() func(slot, k int) int {
		at := order.Epoch(seed, epoch)
		return func(slot, k int) int { return at(g.position(slot, k)) }
	}
	return newUnreadEpoch(slots, open, func(slot int) (first, end int) { return g.countBefore(slot, pos), g.size(slot) })
}

// without returns a copy of the epoch with the first read(slot) samples of each slot removed.
func (e unreadEpoch) without(read func(slot int) int) unreadEpoch {
	rest := unreadEpoch{open: e.open, slots: make([][]run, len(e.slots))}
	for slot, runs := range e.slots {
		_, rest.slots[slot] = splitRuns(runs, read(slot))
		rest.n += length(rest.slots[slot])
	}
	return rest
}

// rebalance returns a copy of the epoch with size(slot) samples in each slot. The sizes must add up to e.n.
// Slots with a surplus pass their last samples to slots with a deficit, in slot order, so that
// samples move to nearby slots. For example, from sizes 5 1 3 to 3 3 3, slot 0 passes its last two to slot 1.
func (e unreadEpoch) rebalance(size func(slot int) int) unreadEpoch {
	dealt := unreadEpoch{open: e.open, slots: make([][]run, len(e.slots)), n: e.n}
	var spare []run
	for slot, runs := range e.slots {
		kept, more := splitRuns(runs, size(slot))
		dealt.slots[slot] = kept
		spare = append(spare, more...)
	}
	for slot, kept := range dealt.slots {
		if missing := size(slot) - length(kept); missing > 0 {
			var taken []run
			taken, spare = splitRuns(spare, missing)
			dealt.slots[slot] = slices.Concat(kept, taken)
		}
	}
	return dealt
}

// find identifies a slot's i-th unread sample, by the slot that it originally belonged to and its index k there.
func (e unreadEpoch) find(slot, i int) (from, k int) {
	runs := e.slots[slot]
	for i >= runs[0].n {
		i -= runs[0].n
		runs = runs[1:]
	}
	return runs[0].slot, runs[0].first + i
}

// splitRuns splits runs after the first n samples. If there are fewer, tail is empty.
func splitRuns(runs []run, n int) (head, tail []run) {
	whole := 0   // number of runs that go to head in full
	missing := n // number of samples that head still requires
	for whole < len(runs) && runs[whole].n <= missing {
		missing -= runs[whole].n
		whole++
	}
	if missing <= 0 || whole == len(runs) {
		return runs[:whole], runs[whole:]
	}
	cut := runs[whole] // the split falls inside this run
	head = slices.Concat(runs[:whole], []run{{slot: cut.slot, first: cut.first, n: missing}})
	tail = slices.Concat([]run{{slot: cut.slot, first: cut.first + missing, n: cut.n - missing}}, runs[whole+1:])
	return head, tail
}

// length returns the total number of samples in runs.
func length(runs []run) (n int) {
	for _, r := range runs {
		n += r.n
	}
	return n
}

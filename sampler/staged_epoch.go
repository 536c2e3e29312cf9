package sampler

import "slices"

// unreadEpoch is the unread samples of one epoch of a source's order, dealt to the slots of a mixture.
// It is never changed.
type unreadEpoch struct {
	open  func() func(slot, k int) int // returns the samples that runs refer to
	slots [][]run                      // what each slot reads
	n     int                          // samples in all runs
}

// run is n samples that follow each other in a slot of the source's order.
type run struct{ slot, first, n int }

// newUnreadEpoch returns an epoch in which each slot reads its own samples from first to end-1.
func newUnreadEpoch(slots int, open func() func(slot, k int) int, span func(slot int) (first, end int)) unreadEpoch {
	p := unreadEpoch{open: open, slots: make([][]run, slots)}
	runs := make([]run, slots)
	for slot := range slots {
		if first, end := span(slot); first < end {
			runs[slot] = run{slot, first, end - first}
			p.slots[slot] = runs[slot : slot+1 : slot+1]
			p.n += end - first
		}
	}
	return p
}

// wholeEpoch returns an epoch of an order, whose samples are moved by an offset.
func wholeEpoch(order Order, seed uint64, epoch, slots, offset int) unreadEpoch {
	open := func() func(slot, k int) int {
		at := endlessOf(order, seed, slots)
		return func(slot, k int) int { return offset + at(slot, k) }
	}
	return newUnreadEpoch(slots, open, func(slot int) (first, end int) {
		return startOf(order, slots, slot, epoch), startOf(order, slots, slot, epoch+1)
	})
}

// restOfEpoch returns the rest of an epoch of an order that was read alone, from a position on.
func restOfEpoch(order Order, seed uint64, epoch, slots, pos int) unreadEpoch {
	g := grid{n: order.Len(), slots: slots}
	open := func() func(slot, k int) int {
		at := order.Epoch(seed, epoch)
		return func(slot, k int) int { return at(g.position(slot, k)) }
	}
	return newUnreadEpoch(slots, open, func(slot int) (first, end int) { return g.count(slot, pos), g.size(slot) })
}

// without returns the epoch without the first samples of each slot.
func (p unreadEpoch) without(read func(slot int) int) unreadEpoch {
	rest := unreadEpoch{open: p.open, slots: make([][]run, len(p.slots))}
	for slot, runs := range p.slots {
		_, rest.slots[slot] = splitRuns(runs, read(slot))
		rest.n += length(rest.slots[slot])
	}
	return rest
}

// deal returns the epoch with size(slot) samples in each slot. The sizes add up to p.n. Slots with too
// many give their last ones to those with too few, from left to right, so samples move only a little.
func (p unreadEpoch) deal(size func(slot int) int) unreadEpoch {
	dealt := unreadEpoch{open: p.open, slots: make([][]run, len(p.slots)), n: p.n}
	var spare []run
	for slot, runs := range p.slots {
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

// find returns the arguments with which the result of open gives sample i of a slot.
func (p unreadEpoch) find(slot, i int) (from, k int) {
	runs := p.slots[slot]
	for i >= runs[0].n {
		i -= runs[0].n
		runs = runs[1:]
	}
	return runs[0].slot, runs[0].first + i
}

// splitRuns returns the first n samples of some runs, or all if they have fewer, and the rest.
func splitRuns(runs []run, n int) (head, tail []run) {
	whole := 0
	for whole < len(runs) && runs[whole].n <= n {
		n -= runs[whole].n
		whole++
	}
	if n <= 0 || whole == len(runs) {
		return runs[:whole], runs[whole:]
	}
	r := runs[whole]
	head = slices.Concat(runs[:whole], []run{{r.slot, r.first, n}})
	tail = slices.Concat([]run{{r.slot, r.first + n, r.n - n}}, runs[whole+1:])
	return head, tail
}

func length(runs []run) (n int) {
	for _, r := range runs {
		n += r.n
	}
	return n
}

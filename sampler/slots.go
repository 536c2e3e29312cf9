package sampler

// A slotted order gives each slot its own infinite sequence of samples, drawn from a few shards. A slot is a fixed
// row of the global batch: slot i is row i of every full step. Streaming orders are slotted, and so are
// subsets and mixtures of them.
type slotted interface {
	// rowsPerStep returns the global batch size. A subset or mixture without a streaming order also implements this
	// interface, but returns 0 and does not count as slotted.
	rowsPerStep() int
	// slotSequences returns the samples of all slots, epoch after epoch.
	slotSequences(seed uint64) slotLookup
	// streamsEvenly reports whether the order is, or contains, a StreamingEvenly order.
	streamsEvenly() bool
}

// A slotLookup returns the k-th sample of a slot.
type slotLookup func(slot, k int) int

// Contiguous reports whether each rank reads a contiguous range of a step's positions, as with [Streaming].
func (d Distributed) Contiguous() bool { return numSlots(d.Order) > 0 }

// numSlots returns the number of slots in a streaming order, which has one slot per row of the global batch. It returns
// 0 if o is not a streaming order.
func numSlots(o Order) int {
	if s, ok := o.(slotted); ok {
		return s.rowsPerStep()
	}
	return 0
}

// streamsEvenly reports whether an order is, or contains, a StreamingEvenly order.
func streamsEvenly(o Order) bool { return numSlots(o) > 0 && o.(slotted).streamsEvenly() }

// slotSequencesOf returns a function that looks up the k-th sample of a slot (row of the global batch), with k counted
// across epochs. Streaming orders define this mapping themselves. For other orders, samples are assigned round-robin.
func slotSequencesOf(order Order, seed uint64, slots int) slotLookup {
	if numSlots(order) > 0 {
		return order.(slotted).slotSequences(seed)
	}
	all := &epochChain{order: order, seed: seed}
	return func(slot, k int) int { return all.sample(uint64(k*slots + slot)) }
}

// epochStartInSlot returns the number of samples that a slot (row of the global batch) reads from order before the
// given epoch begins. slots is the total number of slots.
func epochStartInSlot(order Order, slots, slot, epoch int) int {
	if numSlots(order) > 0 {
		return slotLayout{length: order.Len(), slots: slots, epoch: epoch}.samplesInEarlierEpochs(slot)
	}
	// Find the smallest k for which k*slots + slot >= epochStart.
	epochStart := epoch * order.Len()
	return (epochStart - slot + slots - 1) / slots
}

package ordering

// A Slotted order gives each slot its own infinite sequence of samples, drawn from a few shards. A slot is a fixed
// row of the global batch: slot i is row i of every full step. Streaming orders are slotted, and so are
// subsets and mixtures of them.
type Slotted interface {
	// RowsPerStep returns the global batch size. A subset or mixture without a streaming order also implements this
	// interface, but returns 0 and does not count as slotted.
	RowsPerStep() int
	// SlotSequences returns the samples of all slots, epoch after epoch.
	SlotSequences(seed uint64) SlotLookup
	// StreamsEvenly reports whether the order is, or contains, a StreamingEvenly order.
	StreamsEvenly() bool
}

// A SlotLookup returns the k-th sample of a slot.
type SlotLookup func(slot, k int) int

// NumSlots returns the number of slots in a streaming order, which has one slot per row of the global batch. It returns
// 0 if o is not a streaming order.
func NumSlots(o Order) int {
	if s, ok := o.(Slotted); ok {
		return s.RowsPerStep()
	}
	return 0
}

// StreamsEvenly reports whether an order is, or contains, a StreamingEvenly order.
func StreamsEvenly(o Order) bool { return NumSlots(o) > 0 && o.(Slotted).StreamsEvenly() }

// SlotSequencesOf returns a function that looks up the k-th sample of a slot (row of the global batch), with k counted
// across epochs. Streaming orders define this mapping themselves. For other orders, samples are assigned round-robin.
func SlotSequencesOf(order Order, seed uint64, slots int) SlotLookup {
	if NumSlots(order) > 0 {
		return order.(Slotted).SlotSequences(seed)
	}
	all := &EpochChain{Order: order, Seed: seed}
	return func(slot, k int) int { return all.Sample(uint64(k*slots + slot)) }
}

// EpochStartInSlot returns the number of samples that a slot (row of the global batch) reads from order before the
// given epoch begins. slots is the total number of slots.
func EpochStartInSlot(order Order, slots, slot, epoch int) int {
	if NumSlots(order) > 0 {
		return SlotLayout{Length: order.Len(), Slots: slots, Epoch: epoch}.SamplesInEarlierEpochs(slot)
	}
	// Find the smallest k for which k*slots + slot >= epochStart.
	epochStart := epoch * order.Len()
	return (epochStart - slot + slots - 1) / slots
}

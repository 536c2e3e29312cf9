package sampler

import "math/bits"

// A slotted order gives each slot its own sequence of samples, drawn from a few shards. A slot is a fixed
// row of the global batch: slot i is row i of every full step. Streaming orders are slotted, and so are
// subsets and mixtures of them.
type slotted interface {
	// slots returns the global batch size, or 0 for a subset or mixture that contains no streaming order.
	slots() int
	// slotSequences returns a function that computes the k-th sample of a slot, with k counted across epochs.
	slotSequences(seed uint64) func(slot, k int) int
	// even reports whether the order is, or contains, a StreamingEvenly order.
	even() bool
}

// slotsOf returns the global batch size of a slotted order, and 0 for other orders.
func slotsOf(o Order) int {
	if s, ok := o.(slotted); ok {
		return s.slots()
	}
	return 0
}

// streamsEvenly reports whether an order is, or contains, a StreamingEvenly order.
func streamsEvenly(o Order) bool { return slotsOf(o) > 0 && o.(slotted).even() }

// Contiguous reports whether each rank reads a contiguous range of a step's positions, as with [Streaming].
func (d Distributed) Contiguous() bool { return slotsOf(d.Order) > 0 }

// A grid divides n samples among slots as evenly as possible. If there is a remainder, the slots that get
// an extra sample are evenly spaced, so that all ranks have a share of the last step.
//
// The division is repeated, typically once per epoch, and turn counts the repetitions. Each turn shifts the
// extra samples by one slot, so that no slot gets ahead. For 6 samples and 4 slots, think of the infinite
// sequence of shares 2 1 2 1 2 1 ... In turn t, slot s gets share number s+t:
//
//	turn 0:  2 1 2 1
//	turn 1:  1 2 1 2
//
// In the names of its methods, a "row" is one of the n samples.
type grid struct{ n, slots, turn int }

// edge returns the sum of the first i shares of the infinite sequence, which is i*n/slots rounded up.
// For the shares 2 1 2 1, edge(0) to edge(4) are 0 2 3 5 6.
func (g grid) edge(i int) int { return mulAddDiv(i, g.n, g.slots-1, g.slots) }

// rowsBeforeSlot returns the total number of samples that slots 0 to slot-1 get in this turn.
func (g grid) rowsBeforeSlot(slot int) int { return g.edge(slot+g.turn) - g.edge(g.turn) }

// rowsInEarlierTurns returns the total number of samples that a slot got in turns 0 to g.turn-1.
func (g grid) rowsInEarlierTurns(slot int) int { return g.edge(slot+g.turn) - g.edge(slot) }

// slotOfRow returns the slot that gets the i-th sample, if the samples are listed slot by slot.
// With the shares 2 1 2 1, samples 0 to 5 belong to slots 0 0 1 2 2 3.
// Multiplying by slots/n and rounding down inverts edge: it finds the share that contains a sample.
func (g grid) slotOfRow(i int) int { return mulDiv(g.edge(g.turn)+i, g.slots, g.n) - g.turn }

// shortStep returns the grid of the extra samples alone. They form the epoch's short last step.
func (g grid) shortStep() grid { return grid{g.n % g.slots, g.slots, g.turn} }

// slotOfPosition returns the slot of a position in the epoch. Positions go step by step: each full step has one
// sample from every slot, and the last step has the extra samples.
// With the shares 2 1 2 1, positions 0 to 5 belong to slots 0 1 2 3 (a full step) and 0 2 (the short step).
func (g grid) slotOfPosition(pos int) int {
	i := pos % g.slots
	stepStart := pos - i
	if g.n-stepStart >= g.slots { // a full step
		return i
	}
	return g.shortStep().slotOfRow(i)
}

// position returns the position that a slot has in a step. It is the inverse of slotOfPosition.
func (g grid) position(slot, step int) int {
	if step < g.n/g.slots {
		return step*g.slots + slot
	}
	return step*g.slots + g.shortStep().rowsBeforeSlot(slot)
}

// countBefore returns how many of the positions before pos belong to a slot.
func (g grid) countBefore(slot, pos int) int {
	steps := pos / g.slots
	// The slot has one position in each completed step, and possibly one in the current step.
	hasCurrentStep := steps < g.size(slot)
	if hasCurrentStep && g.position(slot, steps) < pos {
		return steps + 1
	}
	return steps
}

// size returns the number of samples in a slot.
func (g grid) size(slot int) int { return g.edge(slot+g.turn+1) - g.edge(slot+g.turn) }

// locate finds a slot's k-th sample, counted across turns. It returns the grid of that turn and the step within it.
func (g grid) locate(slot, k int) (_ grid, step int) {
	// Over the turns, the slot gets the consecutive shares slot, slot+1, ... Find the one that contains sample k.
	// With the shares 2 1 2 1, slot 1 gets 1 sample and then 2, so k = 2 is in share 2: turn 1, step 1.
	share := mulDiv(g.edge(slot)+k, g.slots, g.n)
	g.turn = share - slot
	return g, k - g.rowsInEarlierTurns(slot)
}

// mulDivCeil returns a·b/d, rounded up.
func mulDivCeil(a, b, d int) int { return mulAddDiv(a, b, d-1, d) }

// mulDiv returns a·b/d, rounded down.
func mulDiv(a, b, d int) int { return mulAddDiv(a, b, 0, d) }

// mulAddDiv returns (a·b+c)/d. The product may exceed an int.
func mulAddDiv(a, b, c, d int) int {
	high, low := bits.Mul64(uint64(a), uint64(b))
	low, carry := bits.Add64(low, uint64(c), 0)
	if high += carry; high >= uint64(d) {
		high %= uint64(d) // let the quotient wrap around; Div64 would panic
	}
	q, _ := bits.Div64(high, low, uint64(d))
	return int(q)
}

package sampler

import "math/bits"

// slotted is an order that ties its shards to the slots of a global batch.
type slotted interface {
	// slots returns the size of that batch, or 0 for a mixture that has no streaming order in it.
	slots() int
	// endless returns sample k of a slot that reads epoch after epoch.
	endless(seed uint64) func(slot, k int) int
	// even reports whether the order is StreamingEvenly, or is made of it.
	even() bool
}

// slotsOf returns the global batch of a slotted order, and 0 for others.
func slotsOf(o Order) int {
	if s, ok := o.(slotted); ok {
		return s.slots()
	}
	return 0
}

// isEven reports whether an order is StreamingEvenly, or is made of it.
func isEven(o Order) bool { return slotsOf(o) > 0 && o.(slotted).even() }

// Contiguous reports whether a rank gets neighbouring positions of a step, as with [Streaming].
func (d Distributed) Contiguous() bool { return slotsOf(d.Order) > 0 }

// grid divides n samples among slots. If they don't divide evenly, some slots get one more. These
// are evenly spread, so that all ranks have their share of the last step.
//
// turn counts how often n samples were divided before, such as once in each epoch. Each turn moves
// the larger shares by one slot, so that no slot gets ahead. 6 samples go to 4 slots as 2 1 2 1 in
// turn 0, and as 1 2 1 2 in turn 1.
type grid struct{ n, slots, turn int }

// before returns the number of samples in the slots before one.
func (g grid) before(slot int) int { return g.edge(slot+g.turn) - g.edge(g.turn) }

// slotOfRow returns the slot that has sample i, if the slots give their samples one after the other.
func (g grid) slotOfRow(i int) int { return mulDiv(g.edge(g.turn)+i, g.slots, g.n) - g.turn }

// earlier returns the number of samples that a slot had in the turns before this one.
func (g grid) earlier(slot int) int { return g.edge(slot+g.turn) - g.edge(slot) }

// edge returns the number of samples before slot i, if the grid is repeated without end.
func (g grid) edge(i int) int { return mulAddDiv(i, g.n, g.slots-1, g.slots) }

// last returns the grid of the last step, which is short or empty.
func (g grid) last() grid { return grid{g.n % g.slots, g.slots, g.turn} }

// slot returns the slot of a position.
func (g grid) slot(pos int) int {
	i := pos % g.slots
	if g.n-(pos-i) >= g.slots {
		return i
	}
	return g.last().slotOfRow(i)
}

// position returns the position that a slot has in a step. It is the inverse of slot.
func (g grid) position(slot, step int) int {
	if step < g.n/g.slots {
		return step*g.slots + slot
	}
	return step*g.slots + g.last().before(slot)
}

// count returns how many of the positions before pos a slot has.
func (g grid) count(slot, pos int) int {
	steps := pos / g.slots
	if steps < g.size(slot) && g.position(slot, steps) < pos {
		return steps + 1
	}
	return steps
}

// size returns the number of samples in a slot.
func (g grid) size(slot int) int { return g.edge(slot+g.turn+1) - g.edge(slot+g.turn) }

// after returns the turn and the step in which a slot is after k samples.
func (g grid) after(slot, k int) (_ grid, step int) {
	g.turn = mulDiv(g.edge(slot)+k, g.slots, g.n) - slot
	return g, k - g.earlier(slot)
}

func mulDiv(a, b, d int) int { return mulAddDiv(a, b, 0, d) }

// mulAddDiv returns (a·b+c)/d. The product may exceed an int.
func mulAddDiv(a, b, c, d int) int {
	high, low := bits.Mul64(uint64(a), uint64(b))
	low, carry := bits.Add64(low, uint64(c), 0)
	if high += carry; high >= uint64(d) {
		high %= uint64(d)
	}
	q, _ := bits.Div64(high, low, uint64(d))
	return int(q)
}

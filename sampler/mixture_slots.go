package sampler

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
)

// slotMixture is a mixture with streaming orders. Each slot mixes its own lanes of the data
// sets, so a rank keeps its shards.
type slotMixture struct {
	*mixture
	global int
}

// inSlots returns the mixture as a slotMixture if a data set has a slotted order.
func (o *mixture) inSlots() (Order, error) {
	global := 0
	for _, p := range o.parts {
		if slots := slotsOf(p.Order); global == 0 {
			global = slots
		} else if slots != 0 && slots != global {
			return nil, fmt.Errorf("sampler: data set %d of the mixture streams for a global batch of %d, and another for %d: use the same", p.index, slots, global)
		}
	}
	if global == 0 {
		return o, nil
	}
	return slotMixture{o, global}, nil
}

func (o slotMixture) slots() int { return o.global }

func (o slotMixture) Epoch(seed uint64, epoch int) func(pos int) int {
	at, g := o.endless(seed), grid{o.n, o.global, epoch}
	return func(pos int) int {
		checkPosition(pos, o.n)
		slot := g.slot(pos)
		return at(slot, g.earlier(slot)+pos/g.slots)
	}
}

// branch is some data sets of a mixture.
type branch struct {
	weight int
	at     func(slot, k int) int
}

// endless joins the two lightest branches until one is left. That keeps the tree shallow, whose
// rounding errors add up.
func (o slotMixture) endless(seed uint64) func(slot, k int) int {
	var branches []branch
	for _, p := range o.parts {
		r := &reader{part: p, seed: p.seed(seed)}
		at := func(slot, k int) int { return r.sample(uint64(k*o.global + slot)) }
		if slotsOf(p.Order) > 0 {
			own := p.Order.(slotted).endless(r.seed)
			at = func(slot, k int) int { return p.inMixture(own(slot, k)) }
		}
		branches = append(branches, branch{p.Weight, at})
	}
	random := stream("mixture/1 slots", uint64(o.n), seed, 0)
	for len(branches) > 1 {
		slices.SortStableFunc(branches, func(a, b branch) int { return a.weight - b.weight })
		branches = append(branches[2:], o.join(branches[0], branches[1], strides[(len(branches)-2)%len(strides)], &random))
	}
	return branches[0].at
}

// strides are fractions whose multiples spread evenly, and independently of each other's: those
// of the golden ratio and of the square roots of 2, 3, 7, 11, 13 and 19.
var strides = [...]float64{0.6180340, 0.4142136, 0.7320508, 0.6457513, 0.3166248, 0.6055513, 0.3588989}

// join returns a branch that takes turns between two. Of its first k samples, a slot takes k times
// the share of a from a, plus a phase below 1, rounded down. The phases are evenly spread over
// the slots, so their errors cancel in a step, and mostly within a rank.
func (o slotMixture) join(a, b branch, fraction float64, random *rand.PCG) branch {
	sum, global := a.weight+b.weight, o.global
	stride, start := int(math.Round(fraction*float64(global))), int(random.Uint64()%uint64(global))
	for gcd(stride, global) != 1 {
		stride++
	}
	return branch{sum, func(slot, k int) int {
		phase := mulDiv(2*((start+slot*stride)%global)+1, sum, 2*global)
		taken := mulAddDiv(k, a.weight, phase, sum)
		if mulAddDiv(k+1, a.weight, phase, sum) > taken {
			return a.at(slot, taken)
		}
		return b.at(slot, k-taken)
	}}
}

package sampler

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
)

// slotMixture is a mixture with streaming orders. Each slot mixes its own lanes of the data
// sets, so a rank keeps its shards.
type slotMixture struct {
	*mixture
	global int
}

// globalBatch returns the global batch of the components that have a slotted order, or 0 if none has.
func (o *mixture) globalBatch() (int, error) {
	global := 0
	for _, p := range o.components {
		if slots := slotsOf(p.Order); global == 0 {
			global = slots
		} else if slots != 0 && slots != global {
			return 0, fmt.Errorf("sampler: dataset %d of the mixture uses global batch size %d, but an earlier dataset uses %d; create all streaming orders with the same global batch size", p.index, slots, global)
		}
	}
	return global, nil
}

func (o slotMixture) even() bool { return false }
func (o slotMixture) slots() int { return o.global }

func (o slotMixture) Epoch(seed uint64, epoch int) func(pos int) int {
	at, g := o.endless(seed), grid{o.n, o.global, epoch}
	return func(pos int) int {
		checkPosition(pos, o.n)
		slot := g.slot(pos)
		return at(slot, g.earlier(slot)+pos/g.slots)
	}
}

func (o slotMixture) endless(seed uint64) func(slot, k int) int {
	tree := o.tree(seed, false)
	samples := make([]func(slot, k int) int, len(o.components))
	for i, p := range o.components {
		samples[i] = endlessOf(p.Order, p.seed(seed), o.global)
	}
	return func(slot, k int) int {
		component, k := tree.pick(slot, k)
		return o.components[component].inMixture(samples[component](slot, k))
	}
}

// endlessOf returns sample k of a slot that reads an order epoch after epoch. The slots take the
// positions of an order that isn't slotted in turn.
func endlessOf(order Order, seed uint64, slots int) func(slot, k int) int {
	if slotsOf(order) > 0 {
		return order.(slotted).endless(seed)
	}
	r := &reader{order: order, seed: seed}
	return func(slot, k int) int { return r.sample(uint64(k*slots + slot)) }
}

// startOf returns the k at which a slot of endlessOf begins an epoch.
func startOf(order Order, slots, slot, epoch int) int {
	if slotsOf(order) > 0 {
		return grid{order.Len(), slots, epoch}.earlier(slot)
	}
	return (epoch*order.Len() + slots - 1 - slot) / slots
}

// branch is one part of a mixture, or takes turns between two branches. Of its first k samples, a
// slot takes k times the share of left from left, plus a phase below 1, rounded down. The phases
// are evenly spread over the slots, so their errors cancel in a step, and mostly within a rank.
type branch struct {
	weight      int
	height      int // 0 for a component
	component   int // if there is no left and right
	left, right *branch
	parent      *branch
	phase       func(slot int) int
	phases      func() []int32 // of all slots, which are computed once
}

// tree says which component each slot reads next.
type tree struct {
	root   *branch
	leaves []*branch // by component
}

// tree joins the two lightest branches until one is left. That keeps the tree shallow, whose
// rounding errors add up. byHeight gives the branches above a component different strides, which keeps
// the shares of many components closer. A slotMixture doesn't, since its order must not change.
func (o slotMixture) tree(seed uint64, byHeight bool) tree {
	var leaves []*branch
	for i, p := range o.components {
		leaves = append(leaves, &branch{weight: p.Weight, component: i})
	}
	random := newGenerator("mixture/1 slots", uint64(o.n), seed, 0)
	branches := slices.Clone(leaves)
	for len(branches) > 1 {
		slices.SortStableFunc(branches, func(a, b *branch) int { return a.weight - b.weight })
		stride := len(branches) - 2
		if byHeight {
			stride = max(branches[0].height, branches[1].height)
		}
		branches = append(branches[2:], o.join(branches[0], branches[1], strides[stride%len(strides)], &random))
	}
	return tree{branches[0], leaves}
}

// strides are fractions whose multiples spread evenly, and independently of each other's: those
// of the golden ratio and of the square roots of 2, 3, 7, 11, 13 and 19.
var strides = [...]float64{0.6180340, 0.4142136, 0.7320508, 0.6457513, 0.3166248, 0.6055513, 0.3588989}

// join returns a branch that takes turns between two.
func (o slotMixture) join(left, right *branch, fraction float64, random *rand.PCG) *branch {
	sum, global := left.weight+right.weight, o.global
	stride, start := int(math.Round(fraction*float64(global))), int(random.Uint64()%uint64(global))
	for gcd(stride, global) != 1 {
		stride++
	}
	b := &branch{weight: sum, height: 1 + max(left.height, right.height), left: left, right: right}
	b.phase = func(slot int) int { return mulDiv(2*((start+slot*stride)%global)+1, sum, 2*global) }
	b.phases = sync.OnceValue(func() []int32 {
		phases := make([]int32, global)
		for slot := range phases {
			phases[slot] = int32(b.phase(slot))
		}
		return phases
	})
	left.parent = b
	right.parent = b
	return b
}

// fromLeft returns how many of the branch's first k samples come from left, at a slot's phase.
func (b *branch) fromLeft(phase, k int) int { return mulAddDiv(k, b.left.weight, phase, b.weight) }

// pick returns the component that gives sample k of a slot, and how many it has given that slot before.
func (t tree) pick(slot, k int) (component, earlier int) {
	b := t.root
	for b.left != nil {
		phase := b.phase(slot)
		if taken := b.fromLeft(phase, k); b.fromLeft(phase, k+1) > taken {
			b, k = b.left, taken
		} else {
			b, k = b.right, k-taken
		}
	}
	return b.component, k
}

// count replaces a number of samples of each slot by how many of them come from the branch.
func (b *branch) count(bySlot []int) {
	if b.parent == nil {
		return
	}
	b.parent.count(bySlot)
	for slot, phase := range b.parent.phases() {
		taken := b.parent.fromLeft(int(phase), bySlot[slot])
		if b == b.parent.left {
			bySlot[slot] = taken
		} else {
			bySlot[slot] -= taken
		}
	}
}

package sampler

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
)

// A slotMixture is a mixture of datasets (its components) that have streaming orders.
//
// A streaming order is "slotted": each row of the global batch, called a slot, has its own sequence of
// samples from a few shards. To keep every rank on its own shards, each slot mixes the datasets independently.
// A binary tree with one leaf per dataset decides which dataset a slot reads next.
type slotMixture struct {
	*mixture
	global int // global batch size, which is the number of slots
}

// globalBatch returns the global batch size of the components' slotted orders, or 0 if there are none.
func (o *mixture) globalBatch() (int, error) {
	global := 0
	for _, p := range o.components {
		slots := slotsOf(p.Order) // 0 if the order is not slotted
		if global == 0 {
			global = slots
		} else if slots != 0 && slots != global {
			return 0, fmt.Errorf("sampler: dataset %d of the mixture uses global batch size %d, "+
				"but an earlier dataset uses %d; create all streaming orders with the same global batch size",
				p.sourceID, slots, global)
		}
	}
	return global, nil
}

func (o slotMixture) even() bool { return false }
func (o slotMixture) slots() int { return o.global }

func (o slotMixture) Epoch(seed uint64, epoch int) func(pos int) int {
	at := o.slotSequences(seed)
	// The grid divides each epoch's o.n positions among the slots. The remainder goes to other slots in each epoch.
	g := grid{n: o.n, slots: o.global, turn: epoch}
	return func(pos int) int {
		checkPosition(pos, o.n)
		slot := g.slotOfPosition(pos)
		step := pos / g.slots
		inEarlierEpochs := g.rowsInEarlierTurns(slot)
		return at(slot, inEarlierEpochs+step)
	}
}

// slotSequences returns a function that computes a slot's k-th sample, with k counted across epochs.
func (o slotMixture) slotSequences(seed uint64) func(slot, k int) int {
	const stridesByHeight = false // selects the less accurate kind of tree, which existing checkpoints rely on
	tree := o.tree(seed, stridesByHeight)
	samples := make([]func(slot, k int) int, len(o.components))
	for i, p := range o.components {
		samples[i] = slotSequencesOf(p.Order, p.seed(seed), o.global)
	}
	return func(slot, k int) int {
		component, kInComponent := tree.pick(slot, k)
		sample := samples[component](slot, kInComponent)
		return o.components[component].toMixtureIndex(sample)
	}
}

// slotSequencesOf returns a function that computes the k-th sample of a slot, with k counted across epochs.
// If the order is not slotted, its positions are assigned to the slots round-robin.
func slotSequencesOf(order Order, seed uint64, slots int) func(slot, k int) int {
	if slotsOf(order) > 0 {
		return order.(slotted).slotSequences(seed)
	}
	r := &reader{order: order, seed: seed} // reads the order's epochs as one long sequence
	return func(slot, k int) int { return r.sample(uint64(k*slots + slot)) }
}

// epochStartInSlot returns the index k of a slot's first sample in an epoch, for use with slotSequencesOf.
func epochStartInSlot(order Order, slots, slot, epoch int) int {
	if slotsOf(order) > 0 {
		return grid{n: order.Len(), slots: slots, turn: epoch}.rowsInEarlierTurns(slot)
	}
	// Find the smallest k for which k*slots + slot reaches the start of the epoch.
	return (epoch*order.Len() + slots - 1 - slot) / slots
}

// A branch is a node of the mixing tree. A leaf stands for one component. An inner node alternates between
// its children by weight: of a slot's first k samples, (k*left.weight + phase) / weight come from the left.
//
// The phase, from 0 to weight-1, decides when that division rounds up. The slots have evenly spread phases,
// so their rounding errors cancel out over a global batch, and mostly within each rank's batch too.
// For example, if the children have weights 1 and 2, phase 0 gives the pattern R R L, and phase 2 gives L R R.
type branch struct {
	weight      int // total weight of the leaves below
	height      int // 0 for a leaf
	component   int // component index, for a leaf
	left, right *branch
	parent      *branch
	phase       func(slot int) int
	phases      func() []int32 // the phases of all slots, computed once
}

// A tree decides which component each slot reads next.
type tree struct {
	root   *branch
	leaves []*branch // indexed by component
}

// tree builds the mixing tree like a Huffman tree, by repeatedly joining the two lightest branches.
// This keeps it shallow, which matters because every level adds a rounding error.
//
// Each inner node spaces the phases of adjacent slots by a fixed distance, its stride, taken from the table below.
// If byHeight is true, the table is indexed by the node's height. A node and its parent then tend to round at
// unrelated slots, which is more accurate with many components. Otherwise it is indexed by the order of the joins.
func (o slotMixture) tree(seed uint64, byHeight bool) tree {
	var leaves []*branch
	for i, p := range o.components {
		leaves = append(leaves, &branch{weight: p.Weight, component: i})
	}
	random := newGenerator("mixture/1 slots", uint64(o.n), seed, 0)
	branches := slices.Clone(leaves)
	for len(branches) > 1 {
		slices.SortStableFunc(branches, func(a, b *branch) int { return a.weight - b.weight })
		left, right := branches[0], branches[1]
		var strideIndex int
		if byHeight {
			strideIndex = max(left.height, right.height)
		} else {
			strideIndex = len(branches) - 2 // the number of joins after this one
		}
		joined := o.join(left, right, strides[strideIndex%len(strides)], &random)
		branches = append(branches[2:], joined)
	}
	return tree{branches[0], leaves}
}

// strides holds the fractional parts of the golden ratio and of the square roots of 2, 3, 7, 11, 13 and 19.
// The multiples of each, modulo 1, are evenly spread and uncorrelated with those of the others.
var strides = [...]float64{0.6180340, 0.4142136, 0.7320508, 0.6457513, 0.3166248, 0.6055513, 0.3588989}

// join returns a new parent for left and right. It cuts the range of phases into one interval per slot, and assigns
// the intervals to the slots in jumps of about stride times that range. For example, with 5 slots and stride 0.618,
// a jump is 3 intervals. From a random start of 0, the slots get the intervals 0, 3, 1, 4 and 2.
func (o slotMixture) join(left, right *branch, stride float64, random *rand.PCG) *branch {
	sum := left.weight + right.weight
	global := o.global
	start := int(random.Uint64() % uint64(global))
	// The jump must be coprime to the number of slots, so that every interval is visited once.
	jump := int(math.Round(stride * float64(global)))
	for gcd(jump, global) != 1 {
		jump++
	}
	b := &branch{weight: sum, height: 1 + max(left.height, right.height), left: left, right: right}
	b.phase = func(slot int) int {
		interval := (start + slot*jump) % global
		return mulDiv(2*interval+1, sum, 2*global) // its midpoint: (interval + 0.5) / global * sum
	}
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

// pick returns the component that supplies a slot's k-th sample, and how many samples it supplied to that slot before.
func (t tree) pick(slot, k int) (component, earlier int) {
	b := t.root
	for b.left != nil {
		phase := b.phase(slot)
		// Sample k comes from the left if including it raises the left's count.
		taken := b.fromLeft(phase, k)
		if b.fromLeft(phase, k+1) > taken {
			b, k = b.left, taken
		} else {
			b, k = b.right, k-taken
		}
	}
	return b.component, k
}

// count replaces each bySlot[slot] = k with the number of the slot's first k samples that come from branch b.
func (b *branch) count(bySlot []int) {
	if b.parent == nil {
		return
	}
	b.parent.count(bySlot) // bySlot now counts the parent's samples, of which b's part is kept below
	for slot, phase := range b.parent.phases() {
		taken := b.parent.fromLeft(int(phase), bySlot[slot])
		if b == b.parent.left {
			bySlot[slot] = taken
		} else {
			bySlot[slot] -= taken
		}
	}
}

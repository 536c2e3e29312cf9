package ordering

import (
	"math"
	"math/rand/v2"
	"slices"
	"sync"
)

// This file builds a MixingTree, the binary tree that decides which dataset each slot (row of the global batch)
// reads next. Each inner node alternates between its children by weight, and shifts that pattern by a different
// amount for each slot: the slot's phase. The node's stride is the distance between the phases of adjacent slots,
// as a fraction of all possible phases. Nodes get different strides, so that their choices are uncorrelated.

// strides holds the fractional parts of the golden ratio and of the square roots of 2, 3, 7, 11, 13 and 19.
// The multiples of each, modulo 1, are evenly spread and uncorrelated with those of the others.
var strides = [...]float64{0.6180340, 0.4142136, 0.7320508, 0.6457513, 0.3166248, 0.6055513, 0.3588989}

// A StrideRule says which entry of strides each inner node uses.
type StrideRule int

const (
	// StrideByJoinOrder gives the root entry 0, the node that was created before it entry 1, and so on.
	StrideByJoinOrder StrideRule = iota
	// StrideByHeight uses the height of the node's taller child. A node and its parent then usually get different
	// strides, so their rounding errors tend not to add up. That is more accurate if there are many datasets.
	StrideByHeight
)

// NewMixingTreeRand returns a deterministic random number generator for building the tree that interleaves a mixture's
// datasets.
func NewMixingTreeRand(epochLength int, seed uint64) rand.PCG {
	return NewGenerator("mixture/1 slots", uint64(epochLength), seed, 0)
}

// NewMixingTree builds a tree with one leaf per weight. Like Huffman coding, it repeatedly joins the two lightest
// subtrees. That keeps the tree shallow, which matters because every level adds a rounding error.
func NewMixingTree(weights []int, slots int, rule StrideRule, random rand.PCG) MixingTree {
	leaves := make([]*treeNode, len(weights))
	for i, weight := range weights {
		leaves[i] = &treeNode{weight: weight, component: i}
	}
	subtrees := slices.Clone(leaves)
	for len(subtrees) > 1 {
		slices.SortStableFunc(subtrees, func(a, b *treeNode) int { return a.weight - b.weight })
		left, right, others := subtrees[0], subtrees[1], subtrees[2:]
		strideIndex := len(others) // for StrideByJoinOrder: the number of joins still to come, 0 for the root
		if rule == StrideByHeight {
			strideIndex = max(left.height, right.height)
		}
		parent := joinNodes(left, right)
		parent.setPhases(slots, strides[strideIndex%len(strides)], &random)
		subtrees = append(others, parent)
	}
	return MixingTree{root: subtrees[0], leaves: leaves}
}

// joinNodes returns a new parent for left and right.
func joinNodes(left, right *treeNode) *treeNode {
	parent := &treeNode{
		weight: left.weight + right.weight,
		height: 1 + max(left.height, right.height),
		left:   left,
		right:  right,
	}
	left.parent, right.parent = parent, parent
	return parent
}

// setPhases staggers the batch slots so that they do not all draw from the same child of n at once. Each slot gets a
// phase, an offset into the pattern in which n alternates between its children. The phases are evenly spaced over [0,
// n.weight). Slot 0 gets a random one, and each later slot advances by about stride*n.weight, wrapping around.
func (n *treeNode) setPhases(slots int, stride float64, random *rand.PCG) {
	start := int(random.Uint64() % uint64(slots))
	// The jump must be coprime to the number of slots, so that every interval is visited once.
	jump := int(math.Round(stride * float64(slots)))
	for GCD(jump, slots) != 1 {
		jump++
	}
	weight := n.weight
	n.phase = func(slot int) int {
		interval := (start + slot*jump) % slots
		return MulDiv(2*interval+1, weight, 2*slots) // its midpoint: (interval + 0.5) / slots * weight
	}
	n.allPhases = sync.OnceValue(func() []int {
		phases := make([]int, slots)
		for slot := range phases {
			phases[slot] = n.phase(slot)
		}
		return phases
	})
}

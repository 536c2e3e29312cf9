package ordering

import "slices"

// A MixingTree interleaves the datasets of a mixture by weight. It is a binary tree with one leaf per dataset, in which
// each inner node alternates between its two children in proportion to their weights.
type MixingTree struct {
	root   *treeNode
	leaves []*treeNode // indexed by dataset
}

// A treeNode is a leaf or an inner node of a MixingTree.
//
// An inner node gives each slot (row of the global batch) a phase, from 0 to weight-1, which shifts its pattern. For
// example, if the children have weights 1 and 2, phase 0 gives the pattern right right left, and phase 2 gives left
// right right. The slots have evenly spread phases, so their rounding errors cancel out over a global batch.
type treeNode struct {
	weight    int // total weight of the leaves below
	height    int // 0 for a leaf
	parent    *treeNode
	component int // only set in a leaf

	// These fields are only set in an inner node.
	left, right *treeNode
	phase       func(slot int) int
	allPhases   func() []int // the phase of every slot, computed on first use
}

// leftCount returns how many of the first k samples drawn from inner node n come from its left subtree. The node
// alternates between its subtrees in a repeating pattern, which is shifted by phase, a value in [0, n.weight).
func (n *treeNode) leftCount(phase, k int) int {
	return mulAddDiv(k, n.left.weight, phase, n.weight) // (k*left.weight + phase) / weight
}

// Pick returns the mixture component (dataset) that supplies the k-th sample of a batch slot, and the number of earlier
// samples that the slot drew from that component.
func (t MixingTree) Pick(slot, k int) (component, earlier int) {
	node := t.root
	earlier = k // the number of the slot's earlier samples that came from node
	for node.left != nil {
		phase := node.phase(slot)
		earlierFromLeft := node.leftCount(phase, earlier)
		if nextIsFromLeft := node.leftCount(phase, earlier+1) > earlierFromLeft; nextIsFromLeft {
			node, earlier = node.left, earlierFromLeft
		} else {
			node, earlier = node.right, earlier-earlierFromLeft
		}
	}
	return node.component, earlier
}

// ComponentCounts returns how many samples each batch slot has drawn from one component (dataset) of the mixture, given
// the slots' totals over all components.
func (t MixingTree) ComponentCounts(component int, totals []int) []int {
	counts := slices.Clone(totals)
	t.leaves[component].restrictToSubtree(counts)
	return counts
}

// restrictToSubtree updates counts in place to include only the samples drawn from the datasets under n. On entry,
// counts[i] is the number of samples that batch slot i has drawn from the whole tree.
func (n *treeNode) restrictToSubtree(counts []int) {
	parent := n.parent
	if parent == nil {
		return
	}
	parent.restrictToSubtree(counts)
	for slot, phase := range parent.allPhases() {
		fromLeft := parent.leftCount(phase, counts[slot])
		if n == parent.left {
			counts[slot] = fromLeft
		} else {
			counts[slot] -= fromLeft
		}
	}
}

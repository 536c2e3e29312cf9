package sampler

import "fmt"

// A slotMixture is a mixture of datasets (its components) that have streaming orders.
//
// In a streaming order, each row of the global batch, called a slot, has its own sequence of samples from
// a few shards. To keep every rank on its own shards, each slot mixes the datasets independently.
// A mixingTree decides which dataset a slot reads next.
type slotMixture struct {
	*mixture
	global int // global batch size, which is the number of slots
}

func (o slotMixture) rowsPerStep() int    { return o.global }
func (o slotMixture) streamsEvenly() bool { return false }

func (o slotMixture) Epoch(seed uint64, epoch int) func(pos int) int {
	sampleOfSlot := o.slotSequences(seed)
	layout := slotLayout{length: o.length, slots: o.global, epoch: epoch}
	return func(pos int) int {
		checkPosition(pos, o.length)
		slot, step := layout.slotAndStep(pos)
		return sampleOfSlot(slot, layout.samplesInEarlierEpochs(slot)+step)
	}
}

// slotSequences returns a function that looks up the k-th sample of a slot (row of the global batch), with k counted
// across epochs.
func (o slotMixture) slotSequences(seed uint64) slotLookup {
	tree := o.mixingTree(seed, strideByJoinOrder) // existing checkpoints rely on this stride rule
	sampleOfComponent := make([]slotLookup, len(o.components))
	for i, c := range o.components {
		sampleOfComponent[i] = slotSequencesOf(c.Order, c.seed(seed), o.global)
	}
	return func(slot, k int) int {
		component, kInComponent := tree.pick(slot, k)
		sample := sampleOfComponent[component](slot, kInComponent)
		return o.components[component].toMixtureIndex(sample)
	}
}

// mixingTree builds the binary tree that interleaves the mixture's datasets according to their weights.
func (o slotMixture) mixingTree(seed uint64, rule strideRule) mixingTree {
	weights := make([]int, len(o.components))
	for i, c := range o.components {
		weights[i] = c.Weight
	}
	return newMixingTree(weights, o.global, rule, newMixingTreeRand(o.length, seed))
}

// globalBatch returns the global batch size shared by the datasets that use a [Streaming] order, or 0 if none does. It
// returns an error if their batch sizes differ.
func (o *mixture) globalBatch() (int, error) {
	global := 0
	for _, c := range o.components {
		slots := numSlots(c.Order) // 0 unless it is a streaming order
		if global == 0 {
			global = slots
		} else if slots != 0 && slots != global {
			return 0, fmt.Errorf("sampler: dataset %d of the mixture uses global batch size %d, "+
				"but an earlier dataset uses %d; create all streaming orders with the same global batch size",
				c.sourceID, slots, global)
		}
	}
	return global, nil
}

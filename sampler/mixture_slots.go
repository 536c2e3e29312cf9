package sampler

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// A slotMixture is a mixture of datasets (its components) that have streaming orders.
//
// In a streaming order, each row of the global batch, called a slot, has its own sequence of samples from
// a few shards. To keep every rank on its own shards, each slot mixes the datasets independently.
// A ordering.MixingTree decides which dataset a slot reads next.
type slotMixture struct {
	*mixture
	global int // global batch size, which is the number of slots
}

func (o slotMixture) RowsPerStep() int    { return o.global }
func (o slotMixture) StreamsEvenly() bool { return false }

func (o slotMixture) Epoch(seed uint64, epoch int) func(pos int) int {
	sampleOfSlot := o.SlotSequences(seed)
	layout := ordering.SlotLayout{Length: o.length, Slots: o.global, Epoch: epoch}
	return func(pos int) int {
		ordering.CheckPosition(pos, o.length)
		slot, step := layout.SlotAndStep(pos)
		return sampleOfSlot(slot, layout.SamplesInEarlierEpochs(slot)+step)
	}
}

// SlotSequences returns a function that looks up the k-th sample of a slot (row of the global batch), with k counted
// across epochs.
func (o slotMixture) SlotSequences(seed uint64) ordering.SlotLookup {
	tree := o.mix.Tree(o.global, seed, ordering.StrideByJoinOrder) // existing checkpoints rely on this stride rule
	sampleOfComponent := make([]ordering.SlotLookup, len(o.components))
	for i, c := range o.components {
		sampleOfComponent[i] = ordering.SlotSequencesOf(c.Order, c.seed(seed), o.global)
	}
	return func(slot, k int) int {
		component, kInComponent := tree.Pick(slot, k)
		sample := sampleOfComponent[component](slot, kInComponent)
		return o.components[component].toMixtureIndex(sample)
	}
}

// globalBatch returns the global batch size shared by the datasets that use a [Streaming] order, or 0 if none does. It
// returns an error if their batch sizes differ.
func (o *mixture) globalBatch() (int, error) {
	global := 0
	for _, c := range o.components {
		slots := ordering.NumSlots(c.Order) // 0 unless it is a streaming order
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

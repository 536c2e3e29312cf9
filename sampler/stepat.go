package sampler

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// StepAt gives random access to the steps that Batches yields in an epoch. at is safe for
// concurrent use, and panics if this rank has no such step. StepAt returns nil for the orders
// Bucketed and Packed. It panics if Global is 0.
func (d Distributed) StepAt(epoch int) (at func(index int) batch.Step) {
	if d.checkGlobal(); d.grouped() {
		return nil
	}
	h, samples := d.rankPositions(), samplesOf(d.Order, d.Seed, epoch)
	return func(index int) batch.Step {
		if n := steps(h.len(), h.share); index < 0 || index >= n {
			panic(fmt.Sprintf("sampler: step %d is out of range: this rank has %d steps", index, n))
		}
		first := index * h.share
		all := make([]int, min(h.share, h.len()-first))
		h.positions(all, first)
		for some := range slices.Chunk(all, 1024) { // which stay in the fastest cache
			samples(some)
		}
		return batch.Step{Epoch: epoch, Index: index, Samples: all, Padded: max(0, first+len(all)-h.real)}
	}
}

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
	d.checkGlobal()
	if d.grouped() {
		return nil
	}
	own := d.rankPositions() // this rank's positions in the order; all after the first own.unpadded are padding
	toSamples := samplesOf(d.Order, d.Seed, epoch)
	return func(index int) batch.Step {
		if n := ceilDiv(own.len(), own.batchSize); index < 0 || index >= n {
			panic(fmt.Sprintf("sampler: step %d is out of range: this rank has %d steps", index, n))
		}
		first := index * own.batchSize
		all := make([]int, min(own.batchSize, own.len()-first))
		own.positions(all, first) // fills all, starting at the rank's position number first
		// Convert the positions to samples in place, in chunks that fit in the L1 cache.
		for chunk := range slices.Chunk(all, 1024) {
			toSamples(chunk)
		}
		return batch.Step{Epoch: epoch, Index: index, Samples: all, Padded: max(0, first+len(all)-own.unpadded)}
	}
}

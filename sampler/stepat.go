package sampler

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/intmath"
)

// StepAt gives random access to the steps that Batches yields in an epoch. The returned function is safe for
// concurrent use, and panics if this rank has no such step.
//
// StepAt returns nil for the orders Bucketed and Packed. It panics if Global is 0.
func (d Distributed) StepAt(epoch int) (at func(index int) batch.Step) {
	d.mustHaveGlobalBatch()
	if d.isGrouped() {
		return nil
	}
	own := d.rankPositions() // the positions in the order that this rank reads: regular ones, then any padding
	toSamples := newBulkLookup(d.Order, d.Seed, epoch)
	return func(index int) batch.Step {
		if n := intmath.CeilDiv(own.len(), own.batchSize); index < 0 || index >= n {
			panic(fmt.Sprintf("sampler: step %d is out of range: this rank has %d steps", index, n))
		}
		// The step covers the range [first, first+size) in the list of the rank's positions.
		first := index * own.batchSize
		size := min(own.batchSize, own.len()-first)
		padded := max(0, first+size-own.regularCount) // how many of those positions are padding

		// Fill the slice with these positions, and convert them to samples in chunks that fit in the L1 cache.
		samples := make([]int, size)
		own.fill(samples, first)
		for chunk := range slices.Chunk(samples, 1024) {
			toSamples(chunk)
		}
		return batch.Step{Epoch: epoch, Index: index, Samples: samples, Padded: padded}
	}
}

package view

import (
	"fmt"

	"github.com/shardfeed/shardfeed/sampler"
)

// Neighbours is a sampling order that keeps consecutive samples in the same step, and shuffles the steps.
// Consecutive buckets have similar lengths, so a step then needs little padding, and takes equally long on all ranks.
type Neighbours struct {
	N      int // the number of samples
	Global int // the global batch size
}

// Len implements sampler.Order.
func (o Neighbours) Len() int { return o.N }

// String implements sampler.Order.
func (o Neighbours) String() string {
	return fmt.Sprintf("neighbours/1(%d, global batch %d)", o.N, o.Global)
}

// Epoch implements sampler.Order.
//
// It divides the samples into consecutive full blocks of Global samples, with one short block for the remainder at a
// random place among them. Each step reads one block: first the full blocks in random order, and then the short one.
// For example, with N = 10, Global = 4 and one full block before the short one, the blocks are 0-3, 4-5 and 6-9.
func (o Neighbours) Epoch(seed uint64, epoch int) func(pos int) int {
	fullBlocks, shortSize := o.N/o.Global, o.N%o.Global
	fullBlockOfStep := sampler.Shuffled(fullBlocks).Epoch(seed, epoch)
	blocksBeforeShort := sampler.Rand(seed, epoch, o.N).IntN(fullBlocks + 1)
	blockStart := func(step int) int {
		if step == fullBlocks { // the last step reads the short block
			return blocksBeforeShort * o.Global
		}
		block := fullBlockOfStep(step)
		if block < blocksBeforeShort {
			return block * o.Global
		}
		return block*o.Global + shortSize
	}
	return func(pos int) int {
		step, indexInStep := pos/o.Global, pos%o.Global
		return blockStart(step) + indexInStep
	}
}

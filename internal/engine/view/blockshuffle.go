package view

import (
	"fmt"

	"github.com/shardfeed/shardfeed/sampler"
)

// BlockShuffle is a sampling order that keeps consecutive samples in the same step, and shuffles the steps.
// It is meant for samples that are sorted by length, such as buckets. A step then needs little padding, and takes
// equally long on all ranks.
type BlockShuffle struct {
	N      int // the number of samples
	Global int // the global batch size
}

// Len implements sampler.Order.
func (o BlockShuffle) Len() int { return o.N }

// String implements sampler.Order.
func (o BlockShuffle) String() string {
	return fmt.Sprintf("neighbours/1(%d, global batch %d)", o.N, o.Global)
}

// Epoch implements sampler.Order.
//
// It cuts the samples into full blocks of Global samples, and one short block for the remainder. The short block lies
// at a random place among the others. For example, with N = 10 and Global = 4, the blocks may be 0-3, 4-5 and 6-9.
//
// Each step reads one block: first the full blocks in random order, and last the short one.
func (o BlockShuffle) Epoch(seed uint64, epoch int) func(pos int) int {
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
		return block*o.Global + shortSize // the block lies after the short one
	}
	return func(pos int) int {
		step, indexInStep := pos/o.Global, pos%o.Global
		return blockStart(step) + indexInStep
	}
}

package sampler

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// rankPositions describes which positions (indices into an epoch's sampling order) one rank reads.
// They come in three parts: the rank's share of each full step, its share of the short last step,
// and at most one repeated position as padding.
//
// For example, with 9 samples, a global batch size of 4 and 2 ranks:
//
//	         full steps   short step   padding
//	rank 0   0 2, 4 6     8
//	rank 1   1 3, 5 7                  0
type rankPositions struct {
	stepSize  int // number of positions in a full step, over all ranks
	batchSize int // number of positions that the rank reads in a full step
	stride    int // distance between the rank's positions within a step

	offsetInFullStep int // offset of the rank's first position from the start of a full step
	firstInShortStep int // the rank's first position in the short step
	paddingPosition  int // the position that is repeated as padding, if any

	fullStepsCount int // number of positions in all full steps together
	regularCount   int // fullStepsCount plus the number of positions in the short step
	paddingCount   int // 0 or 1
}

// rankPositions computes which positions in an epoch's sampling order this rank reads.
func (d Distributed) rankPositions() rankPositions {
	n, stepSize, world := d.Order.Len(), d.stepSize(), d.world()
	shortSize := n % stepSize // size of the short step, over all ranks
	full, short := d.shareOfStep(stepSize), d.shareOfStep(shortSize)
	// d.Tail says what to do if the short step does not divide evenly among the ranks.
	if d.Tail == Drop {
		short.count = shortSize / world // every rank keeps only as many positions as the rank with the fewest
	}
	rp := rankPositions{
		stepSize:         stepSize,
		batchSize:        PerRank(stepSize, world, d.Rank),
		stride:           full.stride,
		offsetInFullStep: full.offset,
		firstInShortStep: n - shortSize + short.offset,
	}
	rp.fullStepsCount = n / stepSize * rp.batchSize
	rp.regularCount = rp.fullStepsCount + short.count

	// Pad up to the largest batch of any rank in the short step, but not beyond this rank's usual batch size.
	paddedBatchSize := min(rp.batchSize, intmath.CeilDiv(shortSize, world))
	if d.Tail == Pad && short.count < paddedBatchSize {
		rp.paddingCount = 1
		if d.Contiguous() && rp.regularCount > 0 {
			// In a streaming order, repeat the rank's own last position, to avoid downloading another rank's shard.
			rp.paddingPosition = rp.position(rp.regularCount - 1)
		} else {
			// Continue past the end of the order, and wrap around to its start.
			rp.paddingPosition = (rp.firstInShortStep + short.count*rp.stride) % n
		}
	}
	return rp
}

// A stepShare is one rank's part of a step: count positions, stride apart, the first at offset from the step's start.
type stepShare struct{ offset, stride, count int }

// shareOfStep returns the part of a global batch of the given size that this rank reads.
func (d Distributed) shareOfStep(size int) stepShare {
	if d.Contiguous() { // a streaming order gives each rank a contiguous range
		start, end := d.rangeStart(size, d.Rank), d.rangeStart(size, d.Rank+1)
		return stepShare{offset: start, stride: 1, count: end - start}
	}
	// All other orders assign the positions to the ranks round-robin.
	return stepShare{offset: d.Rank, stride: d.world(), count: PerRank(size, d.world(), d.Rank)}
}

// rangeStart returns the offset of rank's first sample when a global batch of the given size is split into one
// contiguous range per rank.
func (d Distributed) rangeStart(size, rank int) int {
	world := d.world()
	if equalBatchSizes := d.Global%world == 0; equalBatchSizes {
		// Spread out the remainder: 4 ranks divide 6 positions as 2 1 2 1.
		return ordering.MulDivCeil(rank, size, world) // rank*size/world, rounded up
	}
	// The first ranks have a larger batch size, so they get the remainder: 4 ranks divide 6 positions as 2 2 1 1.
	return size/world*rank + min(rank, size%world)
}

// len returns the number of samples that the rank reads in an epoch, including padding.
func (rp *rankPositions) len() int { return rp.regularCount + rp.paddingCount }

// position returns the index, in the epoch's global sampling order, of the i-th sample that this rank reads.
func (rp *rankPositions) position(i int) int {
	switch {
	case i < rp.fullStepsCount:
		step, row := i/rp.batchSize, i%rp.batchSize
		return step*rp.stepSize + rp.offsetInFullStep + row*rp.stride
	case i < rp.regularCount:
		row := i - rp.fullStepsCount
		return rp.firstInShortStep + row*rp.stride
	}
	return rp.paddingPosition
}

// fill sets dst[k] to rp.position(i+k) for every k. It is faster than calling position in a loop.
func (rp *rankPositions) fill(dst []int, i int) {
	if reachesShortStep := len(dst) > rp.fullStepsCount-i; reachesShortStep {
		for k := range dst {
			dst[k] = rp.position(i + k)
		}
		return
	}
	// All positions lie in full steps, so avoid a division for each one.
	step, row := i/rp.batchSize, i%rp.batchSize
	firstInStep := step*rp.stepSize + rp.offsetInFullStep
	for k := range dst {
		dst[k] = firstInStep + row*rp.stride
		row++
		if row == rp.batchSize {
			firstInStep += rp.stepSize
			row = 0
		}
	}
}

package sampler

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// This file finds the position at which a [Streaming] order reads a sample. It reverses shuffledShards.sample.
// A sample is an index into the dataset, and a position is an index into the epoch's reading order.
//
// For example, shards A, B and C of 4 rows each are shuffled to C A B, concatenated, and cut into two lanes:
//
//	offset   0 1 2 3 4 5 | 6 7 8 9 10 11
//	shard    C C C C A A | A A B B B  B
//	         lane 0      | lane 1
//
// Lane 0 has two spans: all of C, and half of A. In each step, a lane fills its own slots (rows of the global batch).
// With 4 slots, lane 0 fills slots 0 and 1, and lane 1 fills slots 2 and 3.

// position returns the index of sample in the given epoch's reading order. It is the inverse of sh.sample.
func (sh *shuffledShards) position(epoch int, layout ordering.SlotLayout, sample int) int {
	// Undo the shuffle of the rows within the sample's shard.
	shard := sh.shardOf(sample)
	rowInShard := sample - sh.firstSample(shard)
	shuffle := newFeistel(sh.shardSize(shard))
	shuffledRow := shuffle.backward(&sh.rowKeys.keys, sh.tweak(epoch, shard), rowInShard)

	// Find the row's offset.
	shuffledIndex := sh.shardOrder.inverse(shard) // the shard's index in the shuffled order
	offset := sh.offsets[shuffledIndex] + shuffledRow

	// Find the lane that covers the offset. A lane has the same share of the offsets as of the slots, so scaling the
	// offset gives one of its slots. In the example, offset 7 of 12 gives slot 7*4/12 = 2, which belongs to lane 1.
	anySlotOfLane := ordering.MulDiv(offset, layout.Slots, layout.Length)
	ln := sh.laneForSlot(epoch, layout, anySlotOfLane)

	// Count the rows that the lane reads before this one.
	spanIndex := slices.IndexFunc(ln.spans, func(s span) bool { return s.shard == shard })
	indexInSpan := shuffledRow - ln.spans[spanIndex].firstRow
	return ln.position(layout, ln.spanStarts[spanIndex]+indexInSpan)
}

// position returns the index, in the epoch's overall reading order, of the i-th row that ln reads.
func (ln *lane) position(layout ordering.SlotLayout, i int) int {
	fullSteps := layout.Length / layout.Slots
	rowsInFullSteps := fullSteps * ln.slots
	if i < rowsInFullSteps {
		step := i / ln.slots
		slot := ln.firstSlot + i%ln.slots
		return step*layout.Slots + slot
	}
	// The row is in the epoch's short last step, after the rows that the lower lanes have in that step.
	shortStepStart := fullSteps * layout.Slots
	rowsOfLowerLanes := layout.ShortStepPartition().ItemsBefore(ln.firstSlot)
	return shortStepStart + rowsOfLowerLanes + (i - rowsInFullSteps)
}

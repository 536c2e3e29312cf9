package sampler

import "slices"

// This file finds the position at which a [Streaming] order reads a sample. It reverses shuffledShards.sample.
// A sample is an index into the dataset, and a position is an index into the epoch's reading order.
//
// The order shuffles the shards and concatenates them; an offset is a row index into that concatenation.
// The offsets are cut into contiguous ranges called lanes, so a lane consists of spans (parts of shards).
// In each step, a lane supplies one row to each of a few adjacent slots (rows of the global batch).
// layout.slots is the total number of slots, and layout.length is the number of rows in the epoch.

// position returns the position at which an epoch reads a sample.
func (sh *shuffledShards) position(epoch int, layout slotLayout, sample int) int {
	// Undo the shuffle of the rows within the sample's shard.
	shard := sh.shardOf(sample)
	rowInShard := sample - sh.firstSample(shard)
	shuffle := newNetwork(sh.shardSize(shard))
	shuffledRow := shuffle.backward(&sh.rowKeys.keys, sh.tweak(epoch, shard), rowInShard)

	// Find the row's offset.
	place := sh.shardOrder.inverse(shard) // the shard's index in the shuffled order
	offset := sh.offsets[place] + shuffledRow

	// Find the lane that covers the offset. Lanes divide the offsets in the same proportions as the slots, so scaling
	// the offset gives one of the lane's slots. Any of them is enough to identify the lane.
	anySlotOfLane := mulDiv(offset, layout.slots, layout.length) // offset * slots / length
	ln := sh.laneForSlot(epoch, layout, anySlotOfLane)

	// Count the rows that the lane reads before this one.
	spanIndex := slices.IndexFunc(ln.spans, func(s span) bool { return s.shard == shard })
	indexInSpan := shuffledRow - ln.spans[spanIndex].firstRow
	return ln.position(layout, ln.spanStarts[spanIndex]+indexInSpan)
}

// position returns the position in the epoch of the lane's i-th row.
func (ln *lane) position(layout slotLayout, i int) int {
	fullSteps := layout.length / layout.slots
	rowsInFullSteps := fullSteps * ln.slots
	if i < rowsInFullSteps {
		step := i / ln.slots
		slot := ln.firstSlot + i%ln.slots
		return step*layout.slots + slot
	}
	// The row is in the epoch's short last step, after the rows that the lower lanes have in that step.
	shortStepStart := fullSteps * layout.slots
	rowsOfLowerLanes := layout.shortStep().itemsBefore(ln.firstSlot)
	return shortStepStart + rowsOfLowerLanes + (i - rowsInFullSteps)
}

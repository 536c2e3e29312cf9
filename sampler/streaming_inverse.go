package sampler

import "slices"

// This file finds the position at which a [Streaming] order reads a sample. It reverses shuffledShards.sample.
//
// The order shuffles the shards and concatenates them; an offset is a row index into that concatenation.
// The offsets are cut into lanes. A lane consists of spans (parts of shards), and supplies one row per step
// to each of a few adjacent slots (rows of the global batch).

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

	// Find the lane that covers the offset. Dividing the offsets evenly among the slots yields one of that
	// lane's slots, though not necessarily the one that reads the sample.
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

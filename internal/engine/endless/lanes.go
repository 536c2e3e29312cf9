package endless

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// This file connects the slots of an [Order] to the lanes of a stream. A lane is a sequence of files that are
// read one after another. A slot is a sequence of samples that fills a fixed share of every global batch.
//
// The stream is read in rounds. In each round, every slot takes one row, and the slots are divided among the lanes
// in order. If they do not divide evenly, the extra slots rotate, so that all lanes are read at the same rate.
// For example, 3 slots read these rows of the lanes A and B:
//
//	          slot 0   slot 1   slot 2
//	round 0   A0       A1       B0
//	round 1   A2       B1       B2

// partitionSlots divides the slots (shares of the global batch) as evenly as possible among the stream's parallel
// readers. round counts how often each slot has been read; it rotates the leftover slots among the readers.
func (s Source) partitionSlots(slots, round int) ordering.Partition {
	return ordering.Partition{Items: slots, Parts: s.Lanes, Round: round}
}

// SlotSequences splits the source's samples into independent sequences, one per slot (share of the global batch). The
// returned function looks up the k-th sample of a slot.
func (s Source) SlotSequences(seed uint64, slots int) ordering.SlotLookup {
	if s.Order != nil { // the source is a dataset, not a stream
		return ordering.SlotSequencesOf(s.Order, seed, slots)
	}
	return func(slot, round int) int {
		// The comments follow slot 2 in round 1 of the example.
		byLane := s.partitionSlots(slots, round)
		lane := byLane.PartOf(slot)                              // B
		readInEarlierRounds := byLane.ItemsInEarlierRounds(lane) // 1 row: B0
		readByLowerSlots := slot - byLane.ItemsBefore(lane)      // 1 row: B1
		row := readInEarlierRounds + readByLowerSlots            // B2
		return lane*LaneRows + row
	}
}

// laneRowsAfter returns the number of rows consumed from each lane (parallel reader) after the given number of rounds.
// In one round, every batch slot reads one row.
func (s Source) laneRowsAfter(slots, rounds int) []int {
	rows := make([]int, s.Lanes)
	for lane := range rows {
		rows[lane] = s.partitionSlots(slots, rounds).ItemsInEarlierRounds(lane)
	}
	return rows
}

// LanesOf returns the range [first, end) of lanes that the rank reads from Order.Sources[source].
func (r *Rank) LanesOf(source int) (first, end int) {
	return r.laneRange(r.order.Sources[source].Lanes, r.state.sources[source].originalSlots())
}

// Lanes is like LanesOf, but takes the stream's lane count. It assumes that no slots were split since the stream began.
func (r *Rank) Lanes(lanes int) (first, end int) { return r.laneRange(lanes, r.order.Slots) }

// laneRange returns the range [first, end) of a stream's parallel readers, called lanes, that are assigned to this
// rank. The assignment is based on originalSlots, the number of parts that the global batch was divided into when the
// stream started, so subdividing those parts later does not change which lanes they read.
func (r *Rank) laneRange(numLanes, originalSlots int) (first, end int) {
	// Find the original slots that the rank's current slots came from.
	currentPerOriginal := r.order.Slots / originalSlots
	firstCurrent, endCurrent := r.slotRange()
	firstSlot := firstCurrent / currentPerOriginal
	lastSlot := intmath.CeilDiv(endCurrent, currentPerOriginal) - 1

	// A slot's lane depends on the round's rotation: the distance from round*originalSlots up to a multiple of
	// numLanes. So the rotations are the multiples of gcd(numLanes, originalSlots) that are less than numLanes. With 3
	// slots and 2 lanes, they are 0 in round 0 and 1 in round 1, so slot 1 reads lane (1*2+0)/3 = 0 and then lane
	// (1*2+1)/3 = 1.
	laneOf := func(slot, rotation int) int { return (slot*numLanes + rotation) / originalSlots }
	maxRotation := numLanes - ordering.GCD(numLanes, originalSlots)
	return laneOf(firstSlot, 0), laneOf(lastSlot, maxRotation) + 1
}

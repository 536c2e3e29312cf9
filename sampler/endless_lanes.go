package sampler

import "github.com/shardfeed/shardfeed/internal/base/intmath"

// This file connects the slots of an [Endless] order to the lanes of a stream. A lane is a sequence of files that are
// read one after another. A slot is a sequence of samples that fills a fixed share of every global batch.
//
// The stream is read in turns. In each turn, every slot takes one row, and the slots are divided among the lanes
// in order. If they do not divide evenly, the extra slots rotate, so that all lanes are read at the same rate.
// For example, 3 slots read these rows of the lanes A and B:
//
//	         slot 0   slot 1   slot 2
//	turn 0   A0       A1       B0
//	turn 1   A2       B1       B2

// slotsByLane returns the division of the slots among the stream's lanes in a turn.
func (s EndlessSource) slotsByLane(slots, turn int) division {
	return division{items: slots, parts: s.Lanes, turn: turn}
}

// slotSequences returns a function that computes the k-th sample that a slot reads from this source.
func (s EndlessSource) slotSequences(seed uint64, slots int) slotLookup {
	if s.Order != nil { // the source is a dataset, not a stream
		return slotSequencesOf(s.Order, seed, slots)
	}
	return func(slot, turn int) int {
		byLane := s.slotsByLane(slots, turn)
		lane := byLane.partOf(slot)
		readByLowerSlots := slot - byLane.itemsBefore(lane) // from this lane, in this turn
		row := byLane.itemsInEarlierTurns(lane) + readByLowerSlots
		return lane*LaneRows + row
	}
}

// laneRowsAfter returns the number of rows that the given number of turns read from each lane.
func (s EndlessSource) laneRowsAfter(slots, turns int) []int {
	rows := make([]int, s.Lanes)
	for lane := range rows {
		rows[lane] = s.slotsByLane(slots, turns).itemsInEarlierTurns(lane)
	}
	return rows
}

// LanesOf returns the range [first, end) of lanes that the rank reads from Endless.Sources[source].
func (r *EndlessRank) LanesOf(source int) (first, end int) {
	return r.lanesAmong(r.order.Sources[source].Lanes, r.state.sources[source].originalSlots())
}

// Lanes is like LanesOf, but takes the stream's lane count. It assumes that no slots were split since the stream began.
func (r *EndlessRank) Lanes(lanes int) (first, end int) { return r.lanesAmong(lanes, r.order.Slots) }

// lanesAmong implements LanesOf. The lanes were divided among the original slots, which existed when the stream began.
func (r *EndlessRank) lanesAmong(lanes, originalSlots int) (first, end int) {
	// Each original slot may since have been split into parts. Find the ones that the rank's slots came from.
	parts := r.order.Slots / originalSlots
	firstPart, endPart := r.ownSlots()
	firstSlot, lastSlot := firstPart/parts, intmath.CeilDiv(endPart, parts)-1

	// Slot s reads lane (s*lanes + rotation) / originalSlots. Over the turns, the rotation ranges from 0 to
	// maxRotation. In the example above, it is 0 or 1, so slot 1 reads the lanes 2/3 = 0 and 3/3 = 1.
	maxRotation := lanes - gcd(lanes, originalSlots)
	firstLane := firstSlot * lanes / originalSlots
	lastLane := (lastSlot*lanes + maxRotation) / originalSlots
	return firstLane, lastLane + 1
}

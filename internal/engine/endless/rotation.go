package endless

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// This file computes how many rows each slot (independent sequence of samples) supplies to the steps of a
// [Stage]. If a step's rows do not divide evenly, some slots supply an extra row. A number called the step's
// round says which. With 6 rows and 4 slots, the slots supply 2 1 2 1 rows in round 0, and 1 2 1 2 rows in round 1.
//
// A full step has a whole global batch. An epoch may end with a short step, which has fewer rows. The two kinds
// count their rounds separately:
//
//   - A short step uses the epoch number as its round.
//   - Full steps depend on the stage's mode. In a fixed stage, the global batch divides evenly among the slots, so
//     they need no rounds. In a rotating stage, they take consecutive rounds.
//
// A point in the run is an epoch and a position, which is the number of rows since the start of that epoch.

// partitionStep returns how many rows each slot (independent sample sequence) contributes to the global batch that
// starts at the given position. The global batch size is a parameter because s.Global may be unset.
func (s Stage) partitionStep(global, slots int, at epochPos) ordering.Partition {
	if rowsLeft := s.Length - at.pos; rowsLeft < global { // a short step
		return ordering.Partition{Items: rowsLeft, Parts: slots, Round: at.epoch % slots}
	}
	if !s.rotatesExtraRows() {
		return ordering.Partition{Items: global, Parts: slots}
	}
	return ordering.Partition{Items: global, Parts: slots, Round: s.fullStepRound(at) % slots}
}

// fullStepRound returns a counter that advances with each full global batch, and determines which slots supply that
// batch's extra rows. s.Global must be set. For example, with Length 20, Global 6, and a stage that starts at position
// 10 of epoch 0:
//
//	epoch   position   round
//	0       10         2      the initial round is the position divided by Global, rounded up
//	0       16         3      after a full step
//	1       0          3      after a short step, which does not count
//	1       6          4      after a full step
func (s Stage) fullStepRound(at epochPos) int {
	if s.beginsAfter(at) {
		return 0
	}
	start := s.start()
	if at.epoch == start.epoch {
		return intmath.CeilDiv(at.pos, s.Global) // each full step adds Global to the position, and so adds one round
	}
	initial := intmath.CeilDiv(start.pos, s.Global)
	// Count the full steps since then. These divisions round down, which leaves out the short steps.
	inFirstEpoch := (s.Length - start.pos) / s.Global
	inWholeEpochs := (at.epoch - start.epoch - 1) * (s.Length / s.Global)
	inThisEpoch := at.pos / s.Global
	return initial + inFirstEpoch + inWholeEpochs + inThisEpoch
}

// rowsReadBySlot returns the number of rows that a slot (share of the global batch) reads from the start of this stage
// of the run up to the given position.
func (s Stage) rowsReadBySlot(totalSlots, slot int, at epochPos) int {
	if s.beginsAfter(at) {
		return 0
	}
	start := s.start()
	if !s.rotatesExtraRows() {
		// From position 8 of epoch 0 to position 4 of epoch 2, there are two whole epochs, less 4 rows.
		// Only the short steps have extra rows, so a whole epoch is like one step whose round is the epoch number.
		inWholeEpochs := rowsInRounds(s.Length, totalSlots, slot, start.epoch, at.epoch)
		rowsBeyond := at.pos - start.pos // -4 in the example; in a fixed stage, it is a multiple of totalSlots
		return inWholeEpochs + rowsBeyond/totalSlots
	}

	inFullSteps := rowsInRounds(s.Global, totalSlots, slot, s.fullStepRound(start), s.fullStepRound(at))
	if at.epoch == start.epoch {
		return inFullSteps
	}
	// The first short step may differ in size from the later ones, because that epoch's steps began at start.pos.
	firstShortSize, laterShortSize := (s.Length-start.pos)%s.Global, s.Length%s.Global
	inFirstShortStep := rowsInRounds(firstShortSize, totalSlots, slot, start.epoch, start.epoch+1)
	inLaterShortSteps := rowsInRounds(laterShortSize, totalSlots, slot, start.epoch+1, at.epoch)
	return inFullSteps + inFirstShortStep + inLaterShortSteps
}

// rowsInRounds returns the number of rows assigned to slot during rounds [firstRound, endRound), when each round
// distributes rowsPerRound rows as evenly as possible over all slots.
func rowsInRounds(rowsPerRound, slots, slot, firstRound, endRound int) int {
	atFirst := ordering.Partition{Items: rowsPerRound, Parts: slots, Round: firstRound}
	atEnd := ordering.Partition{Items: rowsPerRound, Parts: slots, Round: endRound}
	return atEnd.ItemsInEarlierRounds(slot) - atFirst.ItemsInEarlierRounds(slot)
}

package sampler

import "github.com/shardfeed/shardfeed/internal/base/intmath"

// This file computes how many rows each slot (independent sequence of samples) supplies to the steps of an
// [EndlessStage]. If a step's rows do not divide evenly, some slots supply an extra row. A number called the step's
// turn says which. With 6 rows and 4 slots, the slots supply 2 1 2 1 rows in turn 0, and 1 2 1 2 rows in turn 1.
//
// A full step has a whole global batch. An epoch may end with a short step, which has fewer rows. The two kinds
// count their turns separately:
//
//   - A short step uses the epoch number as its turn.
//   - Full steps depend on the stage's mode. In a fixed stage, the global batch divides evenly among the slots, so
//     they need no turns. In a rotating stage, they take consecutive turns.
//
// A point in the run is an epoch and a position, which is the number of rows since the start of that epoch.

// divideStep returns how the rows of the step that begins at the given point are divided among the slots.
// global is the run's global batch size. It is passed in because s.Global is 0 in a fixed stage.
func (s EndlessStage) divideStep(global, slots int, at epochPos) division {
	if rowsLeft := s.Length - at.pos; rowsLeft < global { // a short step
		return division{items: rowsLeft, parts: slots, turn: at.epoch % slots}
	}
	if !s.rotates() {
		return division{items: global, parts: slots}
	}
	return division{items: global, parts: slots, turn: s.fullStepTurn(at) % slots}
}

// fullStepTurn returns the turn of the next full step when a rotating stage reaches the given point.
// For example, with Length 20, Global 6, and a start at position 10 of epoch 0:
//
//	epoch   position   turn
//	0       10         2      the initial turn is the position divided by Global, rounded up
//	0       16         3      after a full step
//	1       0          3      after a short step, which does not count
//	1       6          4      after a full step
func (s EndlessStage) fullStepTurn(at epochPos) int {
	if s.beginsAfter(at) {
		return 0
	}
	start := s.start()
	if at.epoch == start.epoch {
		return intmath.CeilDiv(at.pos, s.Global) // each full step adds Global to the position, and so adds one turn
	}
	initial := intmath.CeilDiv(start.pos, s.Global)
	// Count the full steps since then. These divisions round down, which leaves out the short steps.
	inFirstEpoch := (s.Length - start.pos) / s.Global
	inWholeEpochs := (at.epoch - start.epoch - 1) * (s.Length / s.Global)
	inThisEpoch := at.pos / s.Global
	return initial + inFirstEpoch + inWholeEpochs + inThisEpoch
}

// rowsSupplied returns how many rows a slot has supplied from the start of the stage to the given point.
func (s EndlessStage) rowsSupplied(slots, slot int, at epochPos) int {
	if s.beginsAfter(at) {
		return 0
	}
	start := s.start()
	if !s.rotates() {
		// From position 8 of epoch 0 to position 4 of epoch 2, there are two whole epochs, less 4 rows.
		// Only the short steps have extra rows, so a whole epoch is like one step whose turn is the epoch number.
		inWholeEpochs := rowsInTurns(s.Length, slots, slot, start.epoch, at.epoch)
		rowsBeyond := at.pos - start.pos // -4 in the example; in a fixed stage, it is a multiple of slots
		return inWholeEpochs + rowsBeyond/slots
	}

	inFullSteps := rowsInTurns(s.Global, slots, slot, s.fullStepTurn(start), s.fullStepTurn(at))
	if at.epoch == start.epoch {
		return inFullSteps
	}
	// The first short step may differ in size from the later ones, because that epoch's steps began at start.pos.
	firstShortSize, laterShortSize := (s.Length-start.pos)%s.Global, s.Length%s.Global
	inFirstShortStep := rowsInTurns(firstShortSize, slots, slot, start.epoch, start.epoch+1)
	inLaterShortSteps := rowsInTurns(laterShortSize, slots, slot, start.epoch+1, at.epoch)
	return inFullSteps + inFirstShortStep + inLaterShortSteps
}

// rowsInTurns returns how many rows a slot supplies in the turns [firstTurn, endTurn).
// rowsPerTurn is the number of rows that all slots together supply in one turn.
func rowsInTurns(rowsPerTurn, slots, slot, firstTurn, endTurn int) int {
	atFirst := division{items: rowsPerTurn, parts: slots, turn: firstTurn}
	atEnd := division{items: rowsPerTurn, parts: slots, turn: endTurn}
	return atEnd.itemsInEarlierTurns(slot) - atFirst.itemsInEarlierTurns(slot)
}

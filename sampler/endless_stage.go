package sampler

import "slices"

// EndlessStage is a period of an [Endless] run during which the epoch length and the sources' weights are constant.
//
// The run reads from several slots, each of which is an independent sequence of samples. Every training step takes
// its global batch from these slots. The stage decides how many rows each slot supplies, in one of two modes.
//
// In the fixed mode, the batch divides evenly among the slots. For example, 4 slots supply a batch of 8 rows
// as 2 2 2 2 in every step.
//
// The rotating mode lets a run resume with any batch size. If the batch does not divide evenly, the slots take turns
// supplying the extra rows. For example, 4 slots supply 6 rows as 2 1 2 1 in one step, and as 1 2 1 2 in the next.
//
// In both modes, an epoch may end with a short step, which has less than a full batch. The slots take turns
// supplying that step's extra rows too, from one epoch to the next.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
type EndlessStage struct {
	Length  int   `json:"rows,omitempty"`    // number of samples in an epoch
	Weights []int `json:"weights,omitempty"` // weight of each source; sources added later have no entry

	// Global is 0 in the fixed mode, which works with any global batch size that is a multiple of the slot count and
	// divides the current position. In the rotating mode, it is the only global batch size that the stage supports.
	Global int `json:"global,omitempty"`

	// From and To are the start and end of the stage, as {epoch, position}. A position counts rows from the start of
	// the epoch, and is a multiple of the slot count in the fixed mode. To is unset in the last stage.
	From [2]int `json:"from,omitzero"`
	To   [2]int `json:"to,omitzero"`

	// Split, if above 1, divides each slot into that many new slots at the start of the stage.
	// They take the old slot's remaining rows round-robin.
	Split int `json:"split,omitempty"`
	// Restarts lists the sources whose files are redistributed among the slots at the start of the stage, after
	// any Split. Their rows are then numbered from 0 again. The entries are indices into Endless.Sources.
	Restarts []int `json:"restarts,omitempty"`
}

// rotates reports whether the stage uses the rotating mode.
func (s EndlessStage) rotates() bool { return s.Global != 0 }

// Renumbers reports whether the stage changes how rows are numbered, by splitting the slots or restarting a source.
func (s EndlessStage) Renumbers() bool { return s.Split > 1 || len(s.Restarts) > 0 }

// Continues reports whether s picks up the previous stage's mixing pattern where it stopped. That pattern is the
// order in which a slot reads the sources, such as A A B A A B for the weights 2 and 1. Starting it over adds
// a rounding error to each source's share, but is necessary if the weights or the row numbers change.
//
// Between two stages in the fixed mode, the pattern always starts over, because existing checkpoints rely on that.
func (s EndlessStage) Continues(before EndlessStage) bool {
	eitherRotates := s.rotates() || before.rotates()
	return eitherRotates && slices.Equal(s.Weights, before.Weights) && !s.Renumbers()
}

// Position returns the {epoch, position} at which a step starts, for the given global batch size. A step past
// the end of the epoch maps to the start of the next one. A step before the stage maps to a position before From.
func (s EndlessStage) Position(global, epoch, step int) [2]int {
	if step >= ceilDiv(s.Length, global) {
		return [2]int{epoch + 1, 0}
	}
	return [2]int{epoch, step*global + s.shift(epoch)} // the shift is 0 unless the stage begins within this epoch
}

// Step is the inverse of Position within an epoch.
func (s EndlessStage) Step(global int, at [2]int) int {
	return ceilDiv(at[1]-s.shift(at[0]), global)
}

// shift returns how far the steps of an epoch are moved from their usual positions, the multiples of Global.
// It is 0 except in the first epoch of a rotating stage, whose first step must start exactly at From.
// The moved steps are numbered so that the epoch's last step keeps its usual number.
//
// For example, with Length 20 and Global 6, a stage that begins at position 10 has a shift of -2:
//
//	step             0   1   2   3
//	usual position   0   6  12  18
//	moved position   -   -  10  16
func (s EndlessStage) shift(epoch int) int {
	if !s.rotates() || epoch != s.From[0] {
		return 0
	}
	remainingSteps := ceilDiv(s.Length-s.From[1], s.Global)
	firstStep := ceilDiv(s.Length, s.Global) - remainingSteps
	return s.From[1] - firstStep*s.Global
}

// beginsAfter reports whether the stage starts later than the given {epoch, position}.
func (s EndlessStage) beginsAfter(at [2]int) bool { return slices.Compare(at[:], s.From[:]) < 0 }

// fullStepTurn returns how far the extra rows have rotated when a rotating stage reaches the given {epoch, position}.
// The rotation advances by one turn after each full step, and continues across epochs.
//
// For example, with Length 20, Global 6 and From {0, 10}:
//
//	{0, 10}  turn 2  the initial turn is the position divided by Global, rounded up
//	{0, 16}  turn 3  after a full step
//	{1, 0}   turn 3  after a short step, which does not count
//	{1, 6}   turn 4  after a full step
func (s EndlessStage) fullStepTurn(at [2]int) int {
	if s.beginsAfter(at) {
		return 0
	}
	epoch, pos := at[0], at[1]
	firstEpoch, firstPos := s.From[0], s.From[1]
	if epoch == firstEpoch {
		return ceilDiv(pos, s.Global) // each full step adds Global to pos, and so adds one turn
	}
	initial := ceilDiv(firstPos, s.Global)
	// These divisions round down, because a short last step does not count.
	inFirstEpoch := (s.Length - firstPos) / s.Global
	inWholeEpochs := (epoch - firstEpoch - 1) * (s.Length / s.Global)
	inThisEpoch := pos / s.Global
	return initial + inFirstEpoch + inWholeEpochs + inThisEpoch
}

// grid returns how the rows of the step at the given {epoch, position} are divided among the slots.
// In the result, n is the step's row count, and each increase of turn moves the extra rows by one slot.
func (s EndlessStage) grid(global, slots int, at [2]int) grid {
	epoch, pos := at[0], at[1]
	if rest := s.Length - pos; rest < global {
		// The short last steps have a separate rotation, which advances once per epoch.
		return grid{n: rest, slots: slots, turn: epoch % slots}
	}
	if !s.rotates() {
		return grid{n: global, slots: slots}
	}
	return grid{n: global, slots: slots, turn: s.fullStepTurn(at) % slots}
}

// rowsSupplied returns how many rows a slot has supplied from the start of the stage to the given {epoch, position}.
func (s EndlessStage) rowsSupplied(slots, slot int, at [2]int) int {
	if s.beginsAfter(at) {
		return 0
	}
	// rowsInTurns returns the slot's total over the turns [first, end), if all slots together supply n rows per turn.
	rowsInTurns := func(n, first, end int) int {
		atFirst := grid{n: n, slots: slots, turn: first}
		atEnd := grid{n: n, slots: slots, turn: end}
		return atEnd.rowsInEarlierTurns(slot) - atFirst.rowsInEarlierTurns(slot)
	}
	epoch, pos := at[0], at[1]
	firstEpoch, firstPos := s.From[0], s.From[1]
	if !s.rotates() {
		// Fixed mode: only the short steps have extra rows, so a whole epoch counts as one turn. To the whole epochs,
		// add the slot's pos/slots rows in this epoch, and subtract its firstPos/slots rows from before the stage.
		return rowsInTurns(s.Length, firstEpoch, epoch) + (pos-firstPos)/slots
	}
	// Rotating mode: full steps and short steps rotate separately, so count them separately.
	inFullSteps := rowsInTurns(s.Global, s.fullStepTurn(s.From), s.fullStepTurn(at))
	if epoch == firstEpoch {
		return inFullSteps
	}
	// A short step's turn is its epoch. The first one may differ in size, because that epoch's steps began at firstPos.
	inFirstShortStep := rowsInTurns((s.Length-firstPos)%s.Global, firstEpoch, firstEpoch+1)
	inLaterShortSteps := rowsInTurns(s.Length%s.Global, firstEpoch+1, epoch)
	return inFullSteps + inFirstShortStep + inLaterShortSteps
}

// supports reports whether the stage can be read with the given global batch size.
func (s EndlessStage) supports(global, slots int) bool {
	if !s.rotates() {
		return global%slots == 0
	}
	return s.Global == global
}

// valid reports whether all fields are in range for the given numbers of slots and sources.
func (s EndlessStage) valid(slots, sources int) bool {
	inRange := func(n, low, high int) bool { return low <= n && n <= high }
	// LaneRows is a huge constant. Here it limits every row count, including the total of the completed epochs.
	if !inRange(s.Length, 1, LaneRows) || !inRange(s.Global, 0, LaneRows) {
		return false
	}
	if s.Split < 0 || slots%max(1, s.Split) != 0 { // slots is the count after the split
		return false
	}
	for _, id := range s.Restarts {
		if !inRange(id, 0, sources-1) {
			return false
		}
	}
	for _, at := range [][2]int{s.From, s.To} {
		epoch, pos := at[0], at[1]
		if !inRange(epoch, 0, LaneRows/s.Length) || !inRange(pos, 0, s.Length) {
			return false
		}
		if !s.rotates() && pos%slots != 0 {
			return false
		}
	}
	for _, weight := range s.Weights {
		if !inRange(weight, 0, maxWeights) {
			return false
		}
	}
	return len(s.Weights) <= sources && inRange(total(s.Weights), 1, maxWeights)
}

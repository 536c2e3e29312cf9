package sampler

import "slices"

// EndlessStage is a period of an [Endless] run during which the epoch length and the weights are constant.
// It also determines how many rows each step takes from each slot. A slot is an independent sequence of
// samples that fills a fixed share of every global batch. There are two modes:
//
// In the fixed mode (Global is 0), every full step takes the same number of rows from each slot. The stage then
// works with any global batch size that is a multiple of the slot count and divides the current position.
//
// In the rotating mode (Global is set), the stage only works with that batch size, which can be any number. A step
// takes Global/slots rows from each slot, rounded up or down, and the extra rows rotate: 4 slots supply 6 rows as
// 2 1 2 1, and then as 1 2 1 2. The stage's first step starts exactly at From. The steps of that partial
// epoch are numbered backward from its end, so that the last step has the same index in every epoch.
//
// In both modes, an epoch may end with a short step, whose extra rows move to other slots in each epoch.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
type EndlessStage struct {
	Length  int   `json:"rows,omitempty"`    // number of samples in an epoch
	Weights []int `json:"weights,omitempty"` // weight of each source; sources added later have no entry
	Global  int   `json:"global,omitempty"`
	// From and To are the start and end of the stage, as {epoch, position}. If Global is 0, the positions
	// are multiples of the slot count. To is unset in the last stage.
	From [2]int `json:"from,omitzero"`
	To   [2]int `json:"to,omitzero"`

	// Split, if above 1, divides each slot into that many new slots at the start of the stage.
	// They take the old slot's remaining rows round-robin.
	Split int `json:"split,omitempty"`
	// Restarts lists the streams whose files are divided into new lanes at the start of the stage, after
	// any Split. The new lanes feed the current slots, and number their rows from 0.
	Restarts []int `json:"restarts,omitempty"`
}

// rotates reports whether the stage uses the rotating mode.
func (s EndlessStage) rotates() bool { return s.Global != 0 }

// Renumbers reports whether the stage has a Split or Restarts.
func (s EndlessStage) Renumbers() bool { return s.Split > 1 || len(s.Restarts) > 0 }

// Continues reports whether s keeps alternating between the sources where the previous stage left off.
// That requires the same weights, slots and lanes, and at least one of the two stages in the rotating mode.
// Otherwise the pattern restarts, which adds a rounding error to each source's share.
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
	return [2]int{epoch, step*global + s.shift(epoch)}
}

// Step is the inverse of Position within an epoch.
func (s EndlessStage) Step(global int, at [2]int) int {
	return ceilDiv(at[1]-s.shift(at[0]), global)
}

// shift returns the offset of each step's start from step*Global, which may be negative. It is nonzero
// only in the stage's first epoch, where the steps are aligned to From.
//
// For example, with Length 20 and Global 6, steps 0 to 3 normally start at 0, 6, 12 and 18. A stage that
// begins at position 10 has two steps left, at 10 and 16. They are numbered 2 and 3, so the shift is -2.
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

// fullStepCounter returns a counter that increases by one after each full step, for the rotating mode.
// at is the {epoch, position} of a step. The counter starts at the position of From in steps, rounded up.
//
// For example, with Length 20, Global 6 and From {0, 10}, it starts at 2. The 10 remaining rows of epoch 0
// make one full step, so the counter is 3 at {1, 0}, and 4 at {1, 6}.
func (s EndlessStage) fullStepCounter(at [2]int) int {
	if s.beginsAfter(at) {
		return 0
	}
	epoch, pos := at[0], at[1]
	firstEpoch, firstPos := s.From[0], s.From[1]
	if epoch == firstEpoch {
		return ceilDiv(pos, s.Global) // the initial value, plus the steps since firstPos
	}
	initial := ceilDiv(firstPos, s.Global)
	// These divisions round down, because a short last step does not count.
	inFirstEpoch := (s.Length - firstPos) / s.Global
	inWholeEpochs := (epoch - firstEpoch - 1) * (s.Length / s.Global)
	inThisEpoch := pos / s.Global
	return initial + inFirstEpoch + inWholeEpochs + inThisEpoch
}

// grid returns how the rows of the step at the given {epoch, position} are divided among the slots.
// A grid divides n rows evenly, and its turn field selects the slots that get the extra rows.
func (s EndlessStage) grid(global, slots int, at [2]int) grid {
	epoch, pos := at[0], at[1]
	if rest := s.Length - pos; rest < global {
		// The short last steps have a separate rotation, which advances once per epoch.
		return grid{n: rest, slots: slots, turn: epoch % slots}
	}
	if !s.rotates() {
		return grid{n: global, slots: slots}
	}
	return grid{n: global, slots: slots, turn: s.fullStepCounter(at) % slots}
}

// rowsSupplied returns how many rows a slot has supplied from the start of the stage to the given {epoch, position}.
func (s EndlessStage) rowsSupplied(slots, slot int, at [2]int) int {
	if s.beginsAfter(at) {
		return 0
	}
	// share returns the slot's total if n rows are divided among the slots once for each step or epoch in [first, end).
	share := func(n, first, end int) int {
		atFirst := grid{n: n, slots: slots, turn: first}
		atEnd := grid{n: n, slots: slots, turn: end}
		return atEnd.rowsInEarlierTurns(slot) - atFirst.rowsInEarlierTurns(slot)
	}
	epoch, pos := at[0], at[1]
	firstEpoch, firstPos := s.From[0], s.From[1]
	if !s.rotates() {
		// Count from the start of firstEpoch to the start of epoch. Then add the rows before pos, and subtract those
		// before firstPos. Both positions are multiples of slots.
		return share(s.Length, firstEpoch, epoch) + (pos-firstPos)/slots
	}
	inFullSteps := share(s.Global, s.fullStepCounter(s.From), s.fullStepCounter(at))
	if epoch == firstEpoch {
		return inFullSteps
	}
	inFirstShortStep := share((s.Length-firstPos)%s.Global, firstEpoch, firstEpoch+1)
	inLaterShortSteps := share(s.Length%s.Global, firstEpoch+1, epoch)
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
	if !inRange(s.Length, 1, LaneRows) || !inRange(s.Global, 0, LaneRows) {
		return false
	}
	if s.Split < 0 || slots%max(1, s.Split) != 0 {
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

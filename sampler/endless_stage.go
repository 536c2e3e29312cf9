package sampler

import "slices"

// EndlessStage is a part of a run that has one length, one set of weights, and one rule for the rows
// that a step takes from each slot.
//
// Without Global, a whole step takes equally many rows from each slot. What the slots have given
// then depends only on the position, so the stage suits any global batch that is a multiple of the
// slots, at a position that is a multiple of that batch.
//
// Any other global batch needs a stage with Global. A step then takes Global/slots rows from each
// slot, rounded up or down, and the slots that give one more take turns: 6 rows come from 4 slots as
// 2 1 2 1, and then as 1 2 1 2. The steps of the first epoch begin at From. They are numbered so that
// the last one has the same number as in any other epoch.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
type EndlessStage struct {
	Length  int   `json:"rows,omitempty"`    // of an epoch
	Weights []int `json:"weights,omitempty"` // by source; those that came later are missing
	Global  int   `json:"global,omitempty"`
	// From and To have an epoch and a position in it. Without Global, that is a multiple of the slots.
	// The last stage has no To.
	From [2]int `json:"from,omitzero"`
	To   [2]int `json:"to,omitzero"`

	// Split divides each slot into so many when the stage begins. They take the rows that it would have
	// had in turn.
	Split int `json:"split,omitempty"`
	// Restarts lists the streams that get new lanes when the stage begins, after Split. Those serve the
	// present slots, and count their rows from 0.
	Restarts []int `json:"restarts,omitempty"`
}

// Renumbers reports whether the stage has a Split or Restarts.
func (s EndlessStage) Renumbers() bool { return s.Split > 1 || len(s.Restarts) > 0 }

// Continues reports whether the slots go on mixing as in the stage before. Otherwise they begin
// anew, which rounds the share of each source once more.
func (s EndlessStage) Continues(before EndlessStage) bool {
	return (s.Global > 0 || before.Global > 0) && slices.Equal(s.Weights, before.Weights) && !s.Renumbers()
}

// Position returns the epoch and the position at which a step of a global batch begins. After the
// last step comes the next epoch. A step before the stage has a position before From.
func (s EndlessStage) Position(global, epoch, step int) [2]int {
	if step >= steps(s.Length, global) {
		return [2]int{epoch + 1, 0}
	}
	return [2]int{epoch, step*global + s.shift(epoch)}
}

// Step undoes Position within an epoch.
func (s EndlessStage) Step(global int, at [2]int) int {
	return steps(at[1]-s.shift(at[0]), global)
}

// shift returns how far the steps of an epoch begin after the multiples of the global batch. It may
// be negative.
func (s EndlessStage) shift(epoch int) int {
	if s.Global == 0 || epoch != s.From[0] {
		return 0
	}
	firstStep := steps(s.Length, s.Global) - steps(s.Length-s.From[1], s.Global)
	return s.From[1] - firstStep*s.Global
}

func (s EndlessStage) beginsAfter(at [2]int) bool { return slices.Compare(at[:], s.From[:]) < 0 }

// turn returns the turn of the whole step at a position, in a stage with Global. Each whole step
// adds one.
func (s EndlessStage) turn(at [2]int) int {
	if s.beginsAfter(at) {
		return 0
	}
	if at[0] == s.From[0] {
		return steps(at[1], s.Global)
	}
	inFirstEpoch := (s.Length - s.From[1]) / s.Global
	inWholeEpochs := (at[0] - s.From[0] - 1) * (s.Length / s.Global)
	return s.turn(s.From) + inFirstEpoch + inWholeEpochs + at[1]/s.Global
}

// grid divides the rows of the step at a position among the slots. Short steps take turns of their
// own, by epoch.
func (s EndlessStage) grid(global, slots int, at [2]int) grid {
	if rest := s.Length - at[1]; rest < global {
		return grid{rest, slots, at[0] % slots}
	}
	if s.Global == 0 {
		return grid{global, slots, 0}
	}
	return grid{global, slots, s.turn(at) % slots}
}

// taken returns how many rows a slot has had in the stage before the step at a position.
func (s EndlessStage) taken(slots, slot int, at [2]int) int {
	if s.beginsAfter(at) {
		return 0
	}
	inTurns := func(rows, first, end int) int {
		return grid{rows, slots, end}.earlier(slot) - grid{rows, slots, first}.earlier(slot)
	}
	first := s.From[0]
	if s.Global == 0 {
		return inTurns(s.Length, first, at[0]) + (at[1]-s.From[1])/slots
	}
	rows := inTurns(s.Global, s.turn(s.From), s.turn(at))
	if at[0] > first { // the short steps
		rows += inTurns((s.Length-s.From[1])%s.Global, first, first+1)
		rows += inTurns(s.Length%s.Global, first+1, at[0])
	}
	return rows
}

// suits reports whether the stage can be read with a global batch.
func (s EndlessStage) suits(global, slots int) bool {
	return s.Global == global || s.Global == 0 && global%slots == 0
}

// valid reports whether the numbers of the stage are possible.
func (s EndlessStage) valid(slots, sources int) bool {
	within := func(n, most int) bool { return n >= 0 && n <= most }
	valid := s.Length > 0 && s.Length <= LaneRows && len(s.Weights) <= sources && within(s.Global, LaneRows)
	valid = valid && s.Split >= 0 && slots%max(1, s.Split) == 0
	for _, id := range s.Restarts {
		valid = valid && within(id, sources-1)
	}
	sum := 0
	for _, weight := range s.Weights {
		sum += weight
		valid = valid && within(weight, maxWeights)
	}
	for _, at := range [][2]int{s.From, s.To} {
		valid = valid && within(at[0], LaneRows/s.Length) && within(at[1], s.Length) && (s.Global > 0 || at[1]%slots == 0)
	}
	return valid && sum > 0 && sum <= maxWeights
}

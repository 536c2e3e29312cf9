package endless

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// Stage is a period of an [Order] during which the epoch length and the sources' weights are constant.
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
type Stage struct {
	Length  int   `json:"rows,omitempty"`    // number of samples in an epoch
	Weights []int `json:"weights,omitempty"` // weight of each source; sources added later have no entry

	// Global is the global batch size in the rotating mode, where a stage supports only that one size.
	// It is 0 in the fixed mode. There, any size works if it is a multiple of the slot count, and if the position at
	// which the run resumes is a whole number of such batches.
	Global int `json:"global,omitempty"`

	// From and To are the start and end of the stage, as {epoch, position}. A position counts rows from the start of
	// the epoch, and is a multiple of the slot count in the fixed mode. To is unset in the last stage.
	From [2]int `json:"from,omitzero"`
	To   [2]int `json:"to,omitzero"`

	// Split, if above 1, divides each slot into that many new slots at the start of the stage.
	// They take the old slot's remaining rows round-robin.
	Split int `json:"split,omitempty"`
	// Restarts lists the sources whose files are redistributed among the slots at the start of the stage, after
	// any Split. Their rows are then numbered from 0 again. The entries are indices into Order.Sources.
	Restarts []int `json:"restarts,omitempty"`
}

// An epochPos is a point in a run: an epoch, and a row position within it. The exported API uses [2]int instead.
type epochPos struct{ epoch, pos int }

func (s Stage) start() epochPos { return epochPos{s.From[0], s.From[1]} }
func (s Stage) end() epochPos   { return epochPos{s.To[0], s.To[1]} }

// beginsAfter reports whether the stage starts after the given epoch and position.
func (s Stage) beginsAfter(at epochPos) bool {
	start := s.start()
	if start.epoch != at.epoch {
		return start.epoch > at.epoch
	}
	return start.pos > at.pos
}

// rotatesExtraRows reports whether the global batch may be divided unevenly among the slots (independent sample
// sequences) during this stage of the run. If so, the slots take turns supplying the extra rows.
func (s Stage) rotatesExtraRows() bool { return s.Global != 0 }

// Renumbers reports whether the stage changes how rows are numbered, by splitting the slots or restarting a source.
func (s Stage) Renumbers() bool { return s.Split > 1 || len(s.Restarts) > 0 }

// Continues reports whether s picks up the previous stage's mixing pattern where it stopped. That pattern is the
// order in which a slot reads the sources, such as A A B A A B for the weights 2 and 1. Starting it over adds
// a rounding error to each source's share, but is necessary if the weights or the row numbers change.
//
// Between two stages in the fixed mode, the pattern always starts over, because existing checkpoints rely on that.
func (s Stage) Continues(before Stage) bool {
	eitherRotates := s.rotatesExtraRows() || before.rotatesExtraRows()
	return eitherRotates && slices.Equal(s.Weights, before.Weights) && !s.Renumbers()
}

// Position returns the {epoch, position} at which a step starts, for the given global batch size. A step past
// the end of the epoch maps to the start of the next one. A step before the stage maps to a position before From.
func (s Stage) Position(global, epoch, step int) [2]int {
	at := s.stepStart(global, epoch, step)
	return [2]int{at.epoch, at.pos}
}

// stepStart returns the position of the first row of a training step, given the global batch size. A step past the end
// of the epoch maps to the start of the next epoch.
func (s Stage) stepStart(global, epoch, step int) epochPos {
	if step >= intmath.CeilDiv(s.Length, global) {
		return epochPos{epoch + 1, 0}
	}
	return epochPos{epoch, step*global + s.stepOffset(epoch)} // the offset is 0 unless the stage begins in this epoch
}

// Step is the inverse of Position within an epoch.
func (s Stage) Step(global int, at [2]int) int {
	epoch, pos := at[0], at[1]
	return intmath.CeilDiv(pos-s.stepOffset(epoch), global)
}

// stepOffset returns the offset of an epoch's batch boundaries from the multiples of the global batch size. It is 0
// except in the first epoch of a rotating stage, whose first step must start exactly at From. The shifted steps are
// numbered so that the epoch's last step keeps its usual number.
//
// For example, with Length 20 and Global 6, a stage that begins at position 10 has an offset of -2:
//
//	step             0   1   2   3
//	usual position   0   6  12  18
//	moved position   -   -  10  16
func (s Stage) stepOffset(epoch int) int {
	start := s.start()
	if !s.rotatesExtraRows() || epoch != start.epoch {
		return 0
	}
	remainingSteps := intmath.CeilDiv(s.Length-start.pos, s.Global)
	firstStep := intmath.CeilDiv(s.Length, s.Global) - remainingSteps
	return start.pos - firstStep*s.Global
}

// supportsBatchSize reports whether the stage can be read with the given global batch size.
func (s Stage) supportsBatchSize(global, slots int) bool {
	if !s.rotatesExtraRows() {
		return global%slots == 0
	}
	return s.Global == global
}

// valid reports whether all fields are in range for the given numbers of slots and sources.
func (s Stage) valid(slots, sources int) bool {
	inRange := func(n, low, high int) bool { return low <= n && n <= high }
	const maxRows = LaneRows // limits every row count, including the total of the completed epochs
	if !inRange(s.Length, 1, maxRows) || !inRange(s.Global, 0, maxRows) {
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
	for _, at := range []epochPos{s.start(), s.end()} {
		if !inRange(at.epoch, 0, maxRows/s.Length) || !inRange(at.pos, 0, s.Length) {
			return false
		}
		if !s.rotatesExtraRows() && at.pos%slots != 0 {
			return false
		}
	}
	for _, weight := range s.Weights {
		if !inRange(weight, 0, ordering.MaxWeights) {
			return false
		}
	}
	return len(s.Weights) <= sources && inRange(intmath.Sum(s.Weights), 1, ordering.MaxWeights)
}

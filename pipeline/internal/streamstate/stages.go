package streamstate

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file decides whether a resumed run needs a new stage, which is a period with fixed weights and epoch length.
// A stage records the positions at which it began (From) and ended (To). A position is an epoch and a row in it.
//
// The global batch is divided into a fixed number of slots. Normally, a step takes the same number of rows from each
// slot, so the stage suits any batch size that is a multiple of the number of slots. Otherwise the stage is "tied" to
// one batch size. With 4 slots, one stage can serve the batch sizes 4, 8 and 12, but 6 needs a tied stage.
//
// A stage "renumbers" if it splits each slot into several, or restarts the row numbers of a stream. That happens when
// a stream's number of lanes (parallel readers) changes.
//
// Below, n is the state with which the run resumes, and d has the current settings, such as the global batch size
// d.Global. tail says how an epoch ends if its rows do not divide evenly among the ranks.

// hasFixedBatchSize reports whether a stage works with only one global batch size, which it then stores in Global.
func hasFixedBatchSize(stage sampler.EndlessStage) bool { return stage.Global > 0 }

// updateStages appends newStage to n.Stages, unless the last stage can simply continue from position at. It returns
// the position of the next step. mixChanged means that the weights or the epoch length differ from the last stage's.
//
// The last stage continues if the settings are the same, and it suits the current batch size.
func (n *Next) updateStages(d Data, tail sampler.Tail, newStage sampler.EndlessStage, pos position, mixChanged bool) position {
	last := n.lastStage()
	sameSettings := !mixChanged && newStage.Length == last.Length && !newStage.Renumbers()
	// If alignStartRow moves the start forward to a whole step, only a new stage can record that jump.
	needsNoRounding := d.alignStartRow(tail, pos.row()) == pos.row()
	sameFixedBatchSize := last.Global == d.Global
	if sameSettings && sameFixedBatchSize && needsNoRounding {
		return pos // the last stage continues
	}
	if n.lastStageIsUnused(pos) {
		// For example, a run was resumed with a new batch size, and saved again before its first step. Undo
		// that resume, and decide as if it had never happened.
		previousEnd := n.removeLastStage()
		weightsChanged := !slices.Equal(n.weights(n.lastStage()), newStage.Weights)
		return n.updateStages(d, tail, newStage, previousEnd, weightsChanged)
	}
	newStage = n.setStageStart(d, tail, newStage, pos)
	neitherIsFixed := !hasFixedBatchSize(last) && !hasFixedBatchSize(newStage)
	if sameSettings && neitherIsFixed {
		return pos // the last stage continues, because newStage would serve the same batch sizes
	}
	n.appendStage(newStage, pos)
	return newStage.From
}

// lastStageIsUnused reports whether the last stage can be undone: it is a tied stage that was added in this epoch,
// and has not taken a step yet.
func (n *Next) lastStageIsUnused(pos position) bool {
	last := n.lastStage()
	if len(n.Stages) < 2 || last.Renumbers() { // a change of the lanes or slots cannot be undone
		return false
	}
	previous := n.Stages[len(n.Stages)-2]
	addedInThisEpoch := position(previous.To).epoch() == pos.epoch()
	isEmpty := last.From == pos
	return hasFixedBatchSize(last) && isEmpty && addedInThisEpoch
}

// removeLastStage removes the last stage, and reopens the one before it. It returns where that one had ended.
func (n *Next) removeLastStage() (previousEnd position) {
	n.Stages = n.Stages[:len(n.Stages)-1]
	previous := &n.Stages[len(n.Stages)-1]
	previousEnd = previous.To
	previous.To = position{}
	return previousEnd
}

// setStageStart returns stage with its start at or after position at, and tied to the batch size if necessary.
func (n *Next) setStageStart(d Data, tail sampler.Tail, stage sampler.EndlessStage, pos position) sampler.EndlessStage {
	startRow := pos.row()
	if n.needsFixedBatchSize(d, tail, stage, pos.row()) {
		stage.Global = d.Global
		startRow = d.alignStartRow(tail, pos.row())
	}
	if startRow < stage.Length {
		stage.From = position{pos.epoch(), startRow}
	} else {
		stage.From = position{pos.epoch() + 1, 0}
	}
	return stage
}

// needsFixedBatchSize reports whether newStage, starting at the given row, must be tied to the batch size. A stage that is
// not tied needs both a batch that divides evenly among the slots, and a start at a multiple of the batch size.
func (n *Next) needsFixedBatchSize(d Data, tail sampler.Tail, newStage sampler.EndlessStage, row int) bool {
	if d.Global%n.Slots != 0 {
		return true
	}
	if row%d.Global == 0 {
		return false
	}
	// The row is not a multiple of the batch size, such as row 40 with a global batch size of 32.
	if newStage.Split > 1 { // only a tied stage can split the slots at such a row
		return true
	}
	// If the epoch is over, the next step starts at row 0 of the next epoch, which suits any batch size.
	epochHasRowsLeft := row < n.epochEnd(d, tail, newStage.Length)
	return epochHasRowsLeft
}

// epochEnd returns the row from which an epoch of the given length counts as finished. That is its length, except
// in an untied stage with sampler.Drop, where the rows that the ranks drop do not count.
func (n *Next) epochEnd(d Data, tail sampler.Tail, length int) int {
	if tail != sampler.Drop || hasFixedBatchSize(n.lastStage()) {
		return length
	}
	// For example, 43 rows in batches of 32 end with a step of 11 rows. 4 ranks drop 3 of them, so the end is row 40.
	lastStepRows := length % d.Global
	droppedRows := lastStepRows % max(1, d.World)
	return length - droppedRows
}

// alignStartRow returns the row at which a tied stage begins. That is normally the given row.
//
// But if the last step of an epoch may be dropped or is split into batches, that step must have the same size in
// every epoch. The row is then rounded up to a whole step: 40 becomes 64 for a global batch size of 32. This only
// makes the current epoch shorter. It skips no data, since each source continues where it was.
func (d Data) alignStartRow(tail sampler.Tail, row int) int {
	needsFixedLastStep := d.DropLast || d.Accumulates || tail == sampler.Drop
	if d.Set.Endless() || !needsFixedLastStep {
		return row
	}
	return intmath.CeilDiv(row, d.Global) * d.Global
}

// appendStage ends the last stage at lastEnd, and appends newStage. If the last stage has neither read a row nor
// renumbered, newStage replaces it instead.
func (n *Next) appendStage(newStage sampler.EndlessStage, lastEnd position) {
	last := &n.Stages[len(n.Stages)-1]
	hasEffect := lastEnd != last.From || last.Renumbers()
	if !hasEffect {
		*last = newStage
		return
	}
	last.To = lastEnd
	n.Stages = append(n.Stages, newStage)
}

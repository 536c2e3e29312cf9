package streamstate

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file decides whether a resumed run needs a new stage, which is a period with fixed weights and epoch length.
// A stage records the positions at which it began (From) and ended (To). A position is an epoch and a row in it.
//
// The global batch is divided into a fixed number of slots. Normally, a step takes the same number of rows from each
// slot, so the stage suits any batch size that is a multiple of the number of slots. Otherwise the stage has a fixed
// batch size. With 4 slots, one stage can serve the batch sizes 4, 8 and 12, but 6 needs a stage with a fixed batch
// size.
//
// A stage "renumbers" if it splits each slot into several, or restarts the row numbers of a stream. That happens when
// a stream's number of lanes (parallel readers) changes.
//
// Below, r is the state with which the run resumes, and cfg has the current settings, such as the global batch size
// cfg.Global. tail specifies how an epoch ends if its rows do not divide evenly among the ranks.

// hasFixedBatchSize reports whether stage is valid for only one global batch size, stage.Global.
func hasFixedBatchSize(stage endless.Stage) bool { return stage.Global > 0 }

// updateStages starts a new stage (a period of the run with fixed settings) if the settings in newStage or the batch
// size require one. pos is the checkpointed position, and mixChanged indicates new mixture weights or a new epoch
// length. It returns the position at which training continues.
func (r *ResumedRun) updateStages(cfg RunConfig, tail sampler.Tail, newStage endless.Stage, pos position, mixChanged bool) position {
	last := r.lastStage()
	sameSettings := !mixChanged && newStage.Length == last.Length && !newStage.Renumbers()
	// If alignStartRow moves the start forward to a whole step, only a new stage can record that jump.
	needsNoRounding := cfg.alignStartRow(tail, pos.row()) == pos.row()
	sameFixedBatchSize := last.Global == cfg.Global
	if sameSettings && sameFixedBatchSize && needsNoRounding {
		return pos // the last stage continues
	}
	if r.canRemoveLastStage(pos) {
		// For example, a run was resumed with a new batch size, and saved again before its first step. Undo
		// that resume, and decide as if it had never happened.
		previousEnd := r.removeLastStage()
		weightsChanged := !slices.Equal(r.weights(r.lastStage()), newStage.Weights)
		return r.updateStages(cfg, tail, newStage, previousEnd, weightsChanged)
	}
	newStage = r.withStageStart(cfg, tail, newStage, pos)
	neitherIsFixed := !hasFixedBatchSize(last) && !hasFixedBatchSize(newStage)
	if sameSettings && neitherIsFixed {
		return pos // the last stage continues, because newStage would serve the same batch sizes
	}
	r.appendStage(newStage, pos)
	return newStage.From
}

// canRemoveLastStage reports whether the run's last stage (a period with fixed settings) is unused and can be dropped
// when resuming at pos. This happens if the run was resumed with a new batch size and saved again before taking a step.
// Stages that restart a stream or date from an earlier epoch are always kept.
func (r *ResumedRun) canRemoveLastStage(pos position) bool {
	last := r.lastStage()
	if len(r.Stages) < 2 || last.Renumbers() { // a change of the lanes or slots cannot be undone
		return false
	}
	previous := r.Stages[len(r.Stages)-2]
	addedInThisEpoch := position(previous.To).epoch() == pos.epoch()
	isEmpty := last.From == pos
	return hasFixedBatchSize(last) && isEmpty && addedInThisEpoch
}

// removeLastStage drops the run's last stage (a period with fixed settings), so that the previous one continues. It
// returns the position at which the previous stage had ended.
func (r *ResumedRun) removeLastStage() (previousEnd position) {
	r.Stages = r.Stages[:len(r.Stages)-1]
	previous := &r.Stages[len(r.Stages)-1]
	previousEnd = previous.To
	previous.To = position{}
	return previousEnd
}

// withStageStart returns a copy of stage (a period of the run with fixed settings) that starts at pos, rounded up to a
// batch or epoch boundary if necessary. If the stage works only with the current global batch size, the copy records
// that size.
func (r *ResumedRun) withStageStart(cfg RunConfig, tail sampler.Tail, stage endless.Stage, pos position) endless.Stage {
	startRow := pos.row()
	if r.needsFixedBatchSize(cfg, tail, stage, pos.row()) {
		stage.Global = cfg.Global
		startRow = cfg.alignStartRow(tail, pos.row())
	}
	if startRow < stage.Length {
		stage.From = position{pos.epoch(), startRow}
	} else {
		stage.From = position{pos.epoch() + 1, 0}
	}
	return stage
}

// needsFixedBatchSize reports whether the settings in newStage, taking effect at the given row, are valid only for the
// current global batch size. That is the case if a batch cannot be split into r.Slots equal parts, or if the stage
// would not start on a batch boundary.
func (r *ResumedRun) needsFixedBatchSize(cfg RunConfig, tail sampler.Tail, newStage endless.Stage, row int) bool {
	if cfg.Global%r.Slots != 0 {
		return true
	}
	if row%cfg.Global == 0 {
		return false
	}
	// The row is not a multiple of the batch size, such as row 40 with a global batch size of 32.
	if newStage.Split > 1 { // only a stage with a fixed batch size can split the slots at such a row
		return true
	}
	// If the epoch is over, the next step starts at row 0 of the next epoch, which suits any batch size.
	epochHasRowsLeft := row < r.epochEnd(cfg, tail, newStage.Length)
	return epochHasRowsLeft
}

// epochEnd returns the row at which an epoch of the given length is considered finished. This is normally length. If
// tail is sampler.Drop and the batch size is not fixed, it excludes the final rows that cannot be divided evenly among
// the ranks.
func (r *ResumedRun) epochEnd(cfg RunConfig, tail sampler.Tail, length int) int {
	if tail != sampler.Drop || hasFixedBatchSize(r.lastStage()) {
		return length
	}
	// For example, 43 rows in batches of 32 end with a step of 11 rows. 4 ranks drop 3 of them, so the end is row 40.
	lastStepRows := length % cfg.Global
	droppedRows := lastStepRows % max(1, cfg.World)
	return length - droppedRows
}

// alignStartRow returns the row of the epoch at which a new batch size takes effect, normally row itself.
//
// If an epoch's last step may be dropped or is split for gradient accumulation, it must have the same size in every
// epoch, so row is rounded up to a multiple of the global batch size. This shortens the current epoch but skips no
// data, because each source continues where it left off.
func (cfg RunConfig) alignStartRow(tail sampler.Tail, row int) int {
	needsFixedLastStep := cfg.DropLast || cfg.Accumulates || tail == sampler.Drop
	if cfg.Set.Endless() || !needsFixedLastStep {
		return row
	}
	return intmath.CeilDiv(row, cfg.Global) * cfg.Global
}

// appendStage records a change of settings by ending the run's last stage at lastEnd and appending newStage. If the
// last stage read no rows and restarted no streams, newStage replaces it instead.
func (r *ResumedRun) appendStage(newStage endless.Stage, lastEnd position) {
	last := &r.Stages[len(r.Stages)-1]
	hasEffect := lastEnd != last.From || last.Renumbers()
	if !hasEffect {
		*last = newStage
		return
	}
	last.To = lastEnd
	r.Stages = append(r.Stages, newStage)
}

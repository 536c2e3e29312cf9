package streamstate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file resumes a run that has streams from a cursor (its saved position).
//
// The history of a run is a list of stages: periods with fixed weights and epoch length. State.Resume describes the
// current settings as a new stage, and stages.go decides whether the history needs that stage.

// ResumedRun is a run restored from a checkpoint by [State.Resume], along with the position at which it continues and
// what has changed since it was saved.
type ResumedRun struct {
	Run
	At       runstate.EpochPosition // where to resume; Position is the next step times the new global batch size
	Changes  []string               // descriptions of the differences that need Config.AllowChanges
	Warnings runstate.Warnings
}

// Resume restores a run from the checkpointed position c, using the current dataset and options in cfg. s must be the
// state parsed from c, and is not modified.
func (s State) Resume(cfg RunConfig, c sampler.Cursor) (ResumedRun, error) {
	r := ResumedRun{Run: Run{State: s}}
	r.Sources = slices.Clone(s.Sources)
	r.Stages = slices.Clone(s.Stages)
	at, err := s.positionOf(c)
	if err != nil {
		return r, err
	}
	if err := r.matchSources(cfg); err != nil {
		return r, err
	}
	newStage := r.stageFromConfig(cfg)
	mixChanged := r.recordMixChanges(newStage, cfg.epochLength())
	newStage = r.applyLaneChanges(cfg, s.Sources, newStage)
	if isEndless := cfg.epochLength() == 0; isEndless && at.epoch() > 0 {
		return r, errors.New("the state was saved after the first epoch had ended, but the current stream is endless " +
			"and has no later epochs; set an epoch length for the stream, as in the saved run")
	}
	r.Length = cfg.epochLength() // until here, r.Length was the saved epoch length
	at = r.updateStages(cfg, c.Tail, newStage, at, mixChanged)
	step := r.lastStage().Step(cfg.Global, at)
	r.At = runstate.EpochPosition{Epoch: at.epoch(), Position: step * cfg.Global}
	return r, nil
}

// position is an (epoch, rows consumed in that epoch) pair. It is an array for compatibility with endless.Stage.
type position [2]int

func (p position) epoch() int { return p[0] }
func (p position) row() int   { return p[1] }

func (p position) before(other position) bool { return slices.Compare(p[:], other[:]) < 0 }

// positionOf converts the epoch and step in c to an epoch and row, treating the end of an epoch as row 0 of the next.
// It returns an error if c is inconsistent with s or precedes the run's last change of settings.
func (s State) positionOf(c sampler.Cursor) (position, error) {
	last := s.lastStage()
	rowsPerStep := c.Global      // the global batch size
	if hasFixedBatchSize(last) { // the stage works only with the global batch size that it stores
		rowsPerStep = last.Global
	}
	at := position(last.Position(rowsPerStep, c.Epoch, c.Step))
	stageStart := position(last.From)
	isEndless := s.Length == 0 // the saved run has no epoch length
	switch {
	case !s.allowsBatchSize(c.Global) && c.Step > 0: // step 0 is row 0 with any batch size
		return at, fault.BatchMismatchf("the saved state is inconsistent: its global batch size (%d) is not the one "+
			"that its sampling order was created for; load the state exactly as it was saved", c.Global)
	case isEndless && at.epoch() > 0:
		return at, fmt.Errorf("the saved state is in epoch %d, but a stream without an epoch length only has epoch 0", at.epoch())
	case at.before(stageStart):
		return at, fmt.Errorf("this state cannot be rewound past row %d of epoch %d, because the dataset or batch settings were changed at that point; "+
			"to resume from an earlier position, load an earlier checkpoint", stageStart.row(), stageStart.epoch())
	}
	return at, nil
}

// allowsBatchSize reports whether the run's current sampling order is valid for the given global batch size.
func (s State) allowsBatchSize(batchSize int) bool {
	if last := s.lastStage(); hasFixedBatchSize(last) {
		return batchSize == last.Global
	}
	return batchSize%s.Slots == 0 // the batch must divide into s.Slots equal shares
}

// recordMixChanges reports whether the mixture weights in newStage or the epoch length newLength differ from the
// checkpoint, and describes the differences in r.Changes. Weights that were only rescaled count as different, but get
// no description.
func (r *ResumedRun) recordMixChanges(newStage endless.Stage, newLength int) (differ bool) {
	savedLength := r.Length
	saved := r.mix(r.lastStage(), savedLength)
	current := r.mix(newStage, newLength)
	r.Changes = append(r.Changes, saved.Changes(current)...)
	return savedLength != newLength || !slices.Equal(r.weights(r.lastStage()), newStage.Weights)
}

// mix returns the mixture settings in effect during stage: the source names, their weights and the epoch length. A
// length of 0 means unlimited.
func (s State) mix(stage endless.Stage, length int) runstate.Mix {
	const unlimited = -1 // how a Mix stores an unlimited length
	m := runstate.Mix{Weights: s.weights(stage), Length: cmp.Or(length, unlimited)}
	for id, source := range s.Sources {
		m.Names = append(m.Names, cmp.Or(source.Name, fmt.Sprint(id)))
	}
	return m
}

// weights returns the mixture weights in stage, padded with zeros for sources that were added to the run later.
func (s State) weights(stage endless.Stage) []int {
	return append(slices.Clip(stage.Weights), make([]int, len(s.Sources)-len(stage.Weights))...)
}

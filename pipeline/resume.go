package pipeline

import (
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/sampler"
)

// resumer finds the plan and the position that continue a saved run. It changes nothing in the
// pipeline: Pipeline.Resume adopts its result.
//
// This file handles gradient accumulation, which makes a cursor count batches rather than optimizer steps. It
// leaves the rest to resumeWithoutStreams (resumecounted.go), or to resumeWithStreams (resumestreams.go) if the dataset
// contains a stream. Those two work only in optimizer steps.
type resumer struct {
	*openedDataset
	initialPlan *samplingPlan // the plan for a run that starts from the beginning
}

// resume returns the plan that continues a run from cursor c, and the position in that plan. Both c and the
// position count batches.
//
// For example, with 3 batches per optimizer step (saved.shape.Batches), a c.Step of 7 is 2 optimizer steps
// (saved.cursor.Step) and 1 more batch (saved.extraBatches). The run resumes at optimizer step 2, which converts back
// to batch 2*3 + 1 = 7.
func (r resumer) resume(c sampler.Cursor) (next *samplingPlan, at sampler.Cursor, err error) {
	saved, err := toOptimizerPosition(c)
	if err != nil {
		return nil, c, err
	}
	if saved.extraBatches > 0 {
		next, at, err = r.resumeMidStep(c, saved)
	} else {
		next, at, err = r.resumeAtStepBoundary(saved.cursor)
		err = r.annotateStepUnits(err, saved)
	}
	if err != nil {
		return nil, c, err
	}
	if next.splitter.enabled() { // convert the position from optimizer steps back to batches
		batchesDone := at.Step * next.splitter.Batches
		if at.Epoch == saved.cursor.Epoch { // the extra batches belong to the saved epoch, not to the next one
			batchesDone += saved.extraBatches
		}
		at.Step = min(batchesDone, next.steps) // the last optimizer step of an epoch may have fewer batches
	}
	if r.isEpochEndWithDropLast(c, next, at) {
		at.Epoch, at.Step = at.Epoch+1, 0
	}
	return next, at, nil
}

// isEpochEndWithDropLast reports whether the saved run had finished its epoch, although the sampler, which does not
// apply Config.DropLast, has one more step. at is the position of the saved cursor in the plan next, in batches.
func (r resumer) isEpochEndWithDropLast(saved sampler.Cursor, p *samplingPlan, pos sampler.Cursor) bool {
	if !r.cfg.DropLast || r.set.HasStreams() { // a stream's epochs are shortened instead
		return false
	}
	if saved.Global != p.sampler.Global { // resumeWithoutStreams has decided this, using the saved batch size
		return false
	}
	return pos.Step > 0 && pos.Step >= p.steps
}

// annotateStepUnits adds a note to err if the saved run used gradient accumulation, and the global batch size has
// changed. The error may then name optimizer steps, which the user would mistake for batches.
func (r resumer) annotateStepUnits(err error, saved optimizerPosition) error {
	if err == nil || saved.accumulation.Batches <= 1 {
		return err
	}
	if saved.cursor.Global == r.initialPlan.sampler.Global {
		return err
	}
	return fmt.Errorf("%w (step numbers refer to optimizer steps of %d batches each)", err, saved.accumulation.Batches)
}

// resumeMidStep resumes in the middle of an optimizer step. c and saved are the same position, in batches and in
// optimizer steps. The interrupted step must consist of the same batches as before, so the accumulation settings
// and the dataset must be unchanged.
func (r resumer) resumeMidStep(c sampler.Cursor, saved optimizerPosition) (*samplingPlan, sampler.Cursor, error) {
	stepStart, stepEnd := saved.stepBounds()
	savedSettings := batchSettings{ranks: saved.accumulation.Ranks, accumulation: saved.accumulation.Batches, global: c.Global}
	settings := batchSettings{ranks: max(1, r.cfg.World), accumulation: r.cfg.accumulationSteps(), global: r.initialPlan.sampler.Global}
	if settings != savedSettings {
		return nil, c, fmt.Errorf("sampler: cannot change the batch settings in the middle of an optimizer step: "+
			"the state was saved after batch %d of epoch %d with %v, but this run uses %v; "+
			"restore the original settings, or load a state saved right after batch %d or %d",
			c.Step, c.Epoch, savedSettings, settings, stepStart, stepEnd)
	}
	if !r.cfg.AllowChanges {
		return r.resumeAtStepBoundary(saved.cursor)
	}
	// Changes cannot take effect within an optimizer step, so continue with a copy that disallows them.
	strict := resumer{openedDataset: new(*r.openedDataset), initialPlan: r.initialPlan}
	strict.cfg.AllowChanges = false
	next, at, err := strict.resumeAtStepBoundary(saved.cursor)
	if err != nil {
		return nil, c, fault.Optionf("sampler: cannot resume in the middle of an optimizer step (after batch %d of epoch %d): %w; "+
			"Config.AllowChanges applies only between optimizer steps, "+
			"so if the dataset has changed, load a state saved right after batch %d or %d",
			c.Step, c.Epoch, err, stepStart, stepEnd)
	}
	return next, at, nil
}

// stepBounds returns the numbers of batches after which the unfinished optimizer step begins and ends.
func (p optimizerPosition) stepBounds() (start, end int) {
	batchesPerStep, batchesPerEpoch := p.accumulation.Batches, p.accumulation.Epoch
	start = p.cursor.Step * batchesPerStep
	end = start + batchesPerStep
	if batchesPerEpoch > 0 { // 0 means endless
		end = min(end, batchesPerEpoch)
	}
	return start, end
}

// batchSettings are the settings that determine how an optimizer step is divided into batches.
type batchSettings struct{ ranks, accumulation, global int }

func (s batchSettings) String() string {
	return fmt.Sprintf("%s, gradient accumulation steps %d and global batch size %d", plural(s.ranks, "rank"), s.accumulation, s.global)
}

// resumeAtStepBoundary returns the plan that continues a run, and the position in it. Both cursors count optimizer steps.
func (r resumer) resumeAtStepBoundary(c sampler.Cursor) (*samplingPlan, sampler.Cursor, error) {
	switch {
	case c == sampler.Cursor{}: // a new run
		return r.initialPlan, c, nil
	case r.set.HasStreams():
		return r.resumeWithStreams(c)
	}
	return r.resumeWithoutStreams(c)
}

// resumeWithoutStreams and resumeWithStreams share the functions below.

// checkSettings fails if the cursor's Seed or Tail differs from the Config, or its numbers are invalid.
func (r resumer) checkSettings(c sampler.Cursor) error {
	d := r.initialPlan.sampler
	// d.Resume would also check the sampling order and the step. That happens later, so give it values that pass:
	// its own order, and step 0. Only a negative step is kept, to be rejected here.
	c.Order = d.Cursor(0, 0).Order
	c.Step = min(c.Step, 0)
	_, err := d.Resume(c)
	return err
}

// checkChanges fails if the data of a run has changed, and Config.AllowChanges isn't set.
func (r resumer) checkChanges(changes []string) error {
	if len(changes) == 0 || r.cfg.AllowChanges {
		return nil
	}
	return fault.Optionf("%s; to resume with these changes, set Config.AllowChanges", strings.Join(changes, "; "))
}

// finishResume returns the plan next, and the cursor at which the run continues in it. c is the saved cursor. position has
// the epoch, and the number of its samples that the run has read. finishResume fails if no step of the new global batch
// size begins there. It emits the warnings only on success.
func (r resumer) finishResume(p *samplingPlan, c sampler.Cursor, position runstate.EpochPosition, warnings runstate.Warnings) (*samplingPlan, sampler.Cursor, error) {
	// Rewrite c as a cursor of the new plan, and let the sampler convert its step to the new global batch size.
	c.Order = p.sampler.Cursor(0, 0).Order // the caller has already compared the two orders
	if p.stream != nil {
		// For streams, the position is already a multiple of the new size, so there is nothing to convert.
		c.Global = p.sampler.Global
	}
	c.Epoch = position.Epoch
	samplesRead := position.Position
	c.Step = samplesRead / c.Global
	c, err := p.sampler.Resume(clampToEpoch(c, p.sampler))
	if err != nil {
		return nil, c, err
	}
	for _, warning := range warnings.Notes {
		r.cfg.Warn(warning)
	}
	for _, warning := range warnings.Inexact {
		r.cfg.warnResume(warning)
	}
	return p, c, nil
}

// clampToEpoch clamps the step of c to the end of an epoch of d.
func clampToEpoch(c sampler.Cursor, d sampler.Distributed) sampler.Cursor {
	if c.Global > 0 {
		stepsPerEpoch := (d.Order.Len()-1)/c.Global + 1 // rounds up without overflowing
		c.Step = min(c.Step, stepsPerEpoch)
	}
	return c
}

package engine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// resumer computes the sampling plan and position for resuming from a checkpoint. It does not modify the
// pipeline: Pipeline.Resume applies its result.
//
// This file handles gradient accumulation, which makes a cursor count batches rather than optimizer steps. It
// leaves the rest to resumeWithoutStreams (resume_counted.go), or to resumeWithStreams (resume_streams.go) if the
// dataset contains a stream. Those two work only in optimizer steps.
type resumer struct {
	*openedDataset
	initialPlan *samplingPlan     // the plan for a run that starts from the beginning
	savedFiles  fingerprint.Files // the fingerprint in the cursor
	correction  string            // says why the cursor was saved for different rows (see migrate.go), or is ""
	isMidStep   bool              // whether the cursor is between two batches of an optimizer step
}

// resume returns the sampling plan and position for resuming from cursor c. Both c and the
// position count batches.
//
// For example, with 3 batches per optimizer step (saved.accumulation.Batches), a c.Step of 7 is 2 optimizer steps
// (saved.cursor.Step) and 1 more batch (saved.extraBatches). The run resumes at optimizer step 2, which converts back
// to batch 2*3 + 1 = 7.
func (r resumer) resume(c sampler.Cursor) (next *samplingPlan, at sampler.Cursor, err error) {
	saved, err := toOptimizerPosition(c)
	if err != nil {
		return nil, c, err
	}
	r.savedFiles, r.isMidStep = saved.files, saved.extraBatches > 0
	r.correction = fingerprint.OutdatedBy(c.Order, slices.Concat(r.set.Corrections(), r.splitCorrections(saved.cursor)))
	if order, isRounded := r.initialPlan.roundedOrders.migrate(saved.cursor.Order, r.set.HasStreams()); isRounded {
		saved.cursor.Order, r.correction = order, cmp.Or(r.correction, roundedSharesCorrection)
	}
	if saved.files.IsKnown() && saved.files.Selection != r.initialPlan.files.Selection {
		return nil, c, fault.Optionf("sampler: Config.Select lists different rows than when the state was saved; " +
			"restore the original selection, or start a new epoch without the saved state")
	}
	if err := saved.files.CheckMeanings(r.initialPlan.files); err != nil { // even with Config.AllowChanges
		return nil, c, fmt.Errorf("sampler: %w", err)
	}
	if r.isMidStep {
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
	if r.dropLastEndsEpoch(c, next, at) {
		at.Epoch, at.Step = at.Epoch+1, 0
	}
	return next, at, nil
}

// dropLastEndsEpoch reports whether the resumed epoch has no batches left once Config.DropLast is applied, which the
// sampler itself ignores. pos is the saved checkpoint's position in p, counted in batches. The result is false for
// streams and after a change of batch size; both cases are handled elsewhere.
func (r resumer) dropLastEndsEpoch(saved sampler.Cursor, p *samplingPlan, pos sampler.Cursor) bool {
	if !r.cfg.DropLast || r.set.HasStreams() { // a stream's epochs are shortened instead
		return false
	}
	if saved.Global != p.sampler.Global { // resumeWithoutStreams has decided this, using the saved batch size
		return false
	}
	return pos.Step > 0 && pos.Step >= p.steps
}

// annotateStepUnits adds a note to err that its step numbers count optimizer steps, which the user might mistake for
// batches. It returns err unchanged unless the checkpoint used gradient accumulation and a different global batch
// size.
func (r resumer) annotateStepUnits(err error, saved optimizerPosition) error {
	if err == nil || saved.accumulation.Batches <= 1 {
		return err
	}
	if saved.cursor.Global == r.initialPlan.sampler.Global {
		return err
	}
	return fmt.Errorf("%w (step numbers refer to optimizer steps of %d batches each)", err, saved.accumulation.Batches)
}

// resumeMidStep returns the sampling plan and position for resuming in the middle of gradient accumulation. c is the
// checkpoint's position in batches, and saved is the same position in optimizer steps. The interrupted step must keep
// its batches, so it is an error if the batch settings or the dataset have changed.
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
	next, at, err := r.resumeAtStepBoundary(saved.cursor)
	if err != nil && r.cfg.AllowChanges {
		return nil, c, fault.Optionf("sampler: cannot resume in the middle of an optimizer step (after batch %d of epoch %d): %w; "+
			"Config.AllowChanges applies only between optimizer steps, "+
			"so if the dataset has changed, load a state saved right after batch %d or %d",
			c.Step, c.Epoch, err, stepStart, stepEnd)
	}
	return next, at, err
}

// stepBounds returns the range [start, end) of batch indices that make up the current optimizer step.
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

// resumeAtStepBoundary returns the sampling plan and position for resuming from cursor c, which lies between two
// optimizer steps. Both c and the returned cursor count optimizer steps rather than batches.
func (r resumer) resumeAtStepBoundary(c sampler.Cursor) (*samplingPlan, sampler.Cursor, error) {
	switch {
	case c == sampler.Cursor{}: // a new run
		return r.initialPlan, c, nil
	case r.correction != "":
		return r.resumeOnCorrectedRows(c)
	case r.set.HasStreams():
		return r.resumeWithStreams(c)
	}
	return r.resumeWithoutStreams(c)
}

// resumeWithoutStreams and resumeWithStreams share the functions below.

// checkSettings returns an error if c was saved with a different Config.Seed or Config.Tail, or if its position is
// invalid.
func (r resumer) checkSettings(c sampler.Cursor) error {
	d := r.initialPlan.sampler
	// d.Resume would also check the sampling order and the step. That happens later, so give it values that pass:
	// its own order, and step 0. Only a negative step is kept, to be rejected here.
	c.Order = d.Cursor(0, 0).Order
	c.Step = min(c.Step, 0)
	_, err := d.Resume(c)
	return err
}

// checkChanges returns an error that lists the given dataset changes, unless there are none or Config.AllowChanges
// permits them. In the middle of an optimizer step, it permits only fileChanges, which leave that step as it is.
func (r resumer) checkChanges(changes, fileChanges []string) error {
	if !r.cfg.AllowChanges {
		changes = slices.Concat(fileChanges, changes)
	} else if !r.isMidStep {
		return nil
	}
	if len(changes) == 0 {
		return nil
	}
	advice := "to resume with these changes, set Config.AllowChanges"
	if hasOneSource := len(r.savedFiles.Sources) == 1; hasOneSource && r.savedFiles.Mismatch(r.initialPlan.files) != "" {
		advice += "; for an exact resume, restore the original files"
	}
	return fault.Optionf("%s; %s", strings.Join(changes, "; "), advice)
}

// finishResume converts the checkpoint cursor c for use with the new sampling plan p, and moves it to the given
// position. On success, it logs the warnings and returns p and the converted cursor. It fails if the position is not
// on a step boundary for the new global batch size.
func (r resumer) finishResume(
	p *samplingPlan,
	c sampler.Cursor,
	position runstate.EpochPosition,
	warnings runstate.Warnings,
) (*samplingPlan, sampler.Cursor, error) {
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

// clampToEpoch returns c with its Step limited to the number of steps in one epoch of sampler d.
func clampToEpoch(c sampler.Cursor, d sampler.Distributed) sampler.Cursor {
	if c.Global > 0 {
		stepsPerEpoch := (d.Order.Len()-1)/c.Global + 1 // rounds up without overflowing
		c.Step = min(c.Step, stepsPerEpoch)
	}
	return c
}

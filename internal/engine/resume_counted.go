package engine

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/streamstate"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file resumes a run over a dataset whose number of rows is known, because it contains no stream.
// Cursors count optimizer steps here. There are two ways to resume:
//
//   - strictResumePosition keeps r.initialPlan, the plan that Open has made. That requires an unchanged dataset, and an
//     order that follows from the options alone.
//   - resumeFromHistory builds a new plan from the run state, which is the history of the order (package runstate).

// resumeWithoutStreams returns the sampling plan and position for resuming from cursor c, for a dataset that contains
// no Stream.
func (r resumer) resumeWithoutStreams(c sampler.Cursor) (*samplingPlan, sampler.Cursor, error) {
	if savedWithStreams := streamstate.IsStreamOrder(c.Order); savedWithStreams {
		return nil, c, errors.New("sampler: the saved state is from a different dataset: " +
			"the original dataset contained a stream, but the current one does not; " +
			"add the stream back (in a mixture, you can give it weight 0 to stop reading from it)")
	}
	if err := runstate.CheckVersion(c.Order); err != nil {
		return nil, c, err
	}
	if change := r.packingChange(c); change != "" {
		return r.resumeRepacked(c, change)
	}
	// A cursor records the run state if its order depends on more than the options, as "streaming:auto" does.
	currentOrder := r.initialPlan.sampler.Cursor(0, 0).Order
	if runstate.HasJSONState(c.Order) || runstate.HasJSONState(currentOrder) {
		return r.resumeFromHistory(c)
	}
	at, mismatch := r.strictResumePosition(c)
	if mismatch == nil && r.savedFiles.Mismatch(r.initialPlan.files) == "" { // the usual case
		return r.initialPlan, at, nil
	}
	if !r.canUseHistory(c) {
		if mismatch == nil {
			mismatch = r.checkFilesOfFixedOrder(c, at)
		}
		return r.initialPlan, at, mismatch
	}
	// The dataset may have changed in a way that the run state supports.
	next, at, err := r.resumeFromHistory(c)
	singleSourceChanged := errors.Is(err, runstate.ErrMismatch) && !r.initialPlan.runState.IsMixture()
	if singleSourceChanged && mismatch != nil { // the error from strictResumePosition is more informative
		return nil, c, mismatch
	}
	return next, at, err
}

// canUseHistory reports whether the run state can describe the sampling order of cursor c.
func (r resumer) canUseHistory(c sampler.Cursor) bool {
	_, err := runstate.Parse(c.Order)
	return r.cfg.Sampler == nil && r.cfg.Select == nil && !errors.Is(err, runstate.ErrUnknownOrder)
}

// checkFilesOfFixedOrder returns an error unless a run whose order cannot be adapted, such as that of a custom sampler,
// can resume from cursor c although its files have changed. at is the position at which it would resume.
func (r resumer) checkFilesOfFixedOrder(c, at sampler.Cursor) error {
	const label = "the dataset"
	change := r.set.Fingerprint().ChangeSince(r.savedFiles.Source(0))
	selectsRows := r.cfg.Select != nil || runstate.SelectsRows(r.set)
	if err := runstate.CheckFileChange(label, change, selectsRows); err != nil {
		return fmt.Errorf("sampler: %w", err)
	}
	description := runstate.DescribeFileChange(label, change)
	if r.initialPlan.sampler.Order.Len() == 0 { // the caller chooses the rows, so only it knows where an epoch ends
		at = c
	}
	isMidEpoch := at.Step > 0 || r.isMidStep
	if keepsOldRows := change.KeepsRows || change.Appended; isMidEpoch && !keepsOldRows {
		return fmt.Errorf("sampler: %s; restore the original files, or start epoch %d without the saved state", description, at.Epoch+1)
	}
	if err := r.checkChanges(nil, []string{description}); err != nil {
		return fmt.Errorf("sampler: %w", err)
	}
	if isMidEpoch {
		r.cfg.warnResume(runstate.SameRowsWarning(label, change, selectsRows))
	} else if selectsRows && !change.Appended {
		r.cfg.warnResume(runstate.SelectionWarning(label, change))
	}
	return nil
}

// strictResumePosition returns the position at which to resume from cursor c. It returns an error if the description
// of the dataset or the sampling order has changed since c was saved. It does not compare the files.
func (r resumer) strictResumePosition(c sampler.Cursor) (sampler.Cursor, error) {
	d := r.initialPlan.sampler // a copy, so changing it does not affect the plan
	globalChanged := c.Global > 0 && c.Global != d.Global
	// An epoch that has ended must stay ended. With 10 rows, a global batch of 4 and DropLast, it ends after 8 rows,
	// even if a new global batch of 2 would make a full step of the other 2.
	if globalChanged && r.onlyDroppedRowsRemain(c, d.Order.Len()) {
		c.Epoch, c.Step = c.Epoch+1, 0
	}
	// Cursor.Order has the form "<order>" or "<order> over <description of the dataset>". d.Resume would require
	// identical descriptions, so compare them here instead, and leave only the orders to d.Resume.
	savedOrder, savedData, found := strings.Cut(c.Order, " over ")
	savedHasDescription := found && r.cfg.Sampler == nil // the name of a custom order may itself contain " over "
	currentHasDescription := d.Data != ""
	if currentHasDescription || savedHasDescription {
		isIdentified := r.savedFiles.Source(0).IsKnown() && r.set.HasOnlyFiles()
		if err := r.set.CheckDescription(savedData, !isIdentified, r.cfg.Warn); err != nil {
			return c, err
		}
		c.Order, d.Data = savedOrder, "" // the datasets match, so remove both descriptions
	}
	return d.Resume(clampToEpoch(c, d))
}

// resumeFromHistory rebuilds the sampling plan from the history stored in cursor c, such as earlier mixture weights,
// and returns it with the position at which to resume. It returns an error if that history is incompatible with the
// current dataset.
func (r resumer) resumeFromHistory(c sampler.Cursor) (*samplingPlan, sampler.Cursor, error) {
	saved, err := runstate.Parse(c.Order)
	if err != nil {
		return nil, c, err
	}
	if err := r.checkSettings(c); err != nil {
		return nil, c, err
	}
	saved.SetFingerprints(r.savedFiles)
	at := r.samplePosition(c, saved.Length())
	data := r.cfg.samplingInput(r.set)
	data.MidStep = r.isMidStep
	resumed, err := saved.Continue(data, at)
	if err == nil {
		err = r.checkChanges(resumed.Changes, resumed.FileChanges)
	}
	if fault.KindOf(err) == fault.BatchMismatch {
		return nil, c, fmt.Errorf("sampler: the saved state has global batch size %d, but the current size is %d: %w",
			c.Global, data.Global, err)
	}
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state is from a different dataset: %w", err)
	}
	plan, err := buildPlan(r.cfg, data, resumed.State)
	if err == nil && resumed.OldRows > 0 { // the saved epoch finishes with the saved state, on the old files
		withAllFiles := plan
		data.Set = r.set.RowRange(0, resumed.OldRows)
		if plan, err = buildPlan(r.cfg, data, saved); err == nil {
			plan.onlyEpoch, plan.withAllFiles = at.Epoch, withAllFiles
		}
	}
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state does not match the dataset: %w", err)
	}
	if resumed.EndsEpoch {
		at = runstate.EpochPosition{Epoch: at.Epoch + 1}
	}
	return r.finishResume(plan, c, at, resumed.Warnings)
}

// samplePosition converts c to an epoch and a sample offset. The end of an epoch becomes the start of the next one.
func (r resumer) samplePosition(c sampler.Cursor, samplesPerEpoch int) runstate.EpochPosition {
	if c.Step >= r.stepsPerEpoch(c, samplesPerEpoch) {
		return runstate.EpochPosition{Epoch: c.Epoch + 1}
	}
	return runstate.EpochPosition{Epoch: c.Epoch, Position: c.Step * c.Global}
}

// stepsPerEpoch returns the number of optimizer steps in an epoch at c's global batch size. A final partial step is
// included unless Config.DropLast or Config.Tail drops it.
func (r resumer) stepsPerEpoch(c sampler.Cursor, samplesPerEpoch int) int {
	fullSteps := samplesPerEpoch / c.Global
	remainder := samplesPerEpoch % c.Global
	if remainder == 0 {
		return fullSteps
	}
	tailDropsRemainder := c.Tail == sampler.Drop && remainder < max(1, r.cfg.World) // less than one row per rank
	dropsRemainder := r.dropsPartialStep(c, samplesPerEpoch) || tailDropsRemainder
	if dropsRemainder && fullSteps > 0 {
		return fullSteps
	}
	return fullSteps + 1
}

// onlyDroppedRowsRemain reports whether cursor c is past the last full batch of its epoch and Config.DropLast
// discards any remaining rows.
func (r resumer) onlyDroppedRowsRemain(c sampler.Cursor, samplesPerEpoch int) bool {
	fullStepsDone := c.Step > 0 && c.Step >= samplesPerEpoch/c.Global
	return fullStepsDone && r.dropsPartialStep(c, samplesPerEpoch)
}

// dropsPartialStep reports whether Config.DropLast discards an epoch's final, partial step at c's global batch size.
// The step is kept if padding it to a multiple of the world size makes it full.
func (r resumer) dropsPartialStep(c sampler.Cursor, samplesPerEpoch int) bool {
	world := max(1, r.cfg.World)
	remainder := samplesPerEpoch % c.Global
	padding := (world - remainder%world) % world // up to a multiple of the world size
	isPadded := c.Tail == sampler.Pad && padding > 0
	paddingFillsStep := isPadded && remainder+padding >= c.Global
	return r.cfg.DropLast && !paddingFillsStep
}

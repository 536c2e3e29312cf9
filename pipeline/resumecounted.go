package pipeline

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file resumes a run over a counted dataset: one whose number of rows is known, because it contains no stream.
// Cursors count optimizer steps here. There are two ways to resume:
//
//   - resumeUnchanged keeps r.fresh, the plan that Open has made. That requires an unchanged dataset, and an order that
//     follows from the options alone.
//   - resumeFromHistory builds a new plan from the run state, which is the history of the order (package runstate).

// resumeWithoutStreams returns the plan that continues a run from cursor c, and the position in that plan.
func (r resumer) resumeWithoutStreams(c sampler.Cursor) (*samplingPlan, sampler.Cursor, error) {
	if savedWithStreams := streamstate.Describes(c.Order); savedWithStreams {
		return nil, c, errors.New("sampler: the saved state is from a different dataset: " +
			"the original dataset contained a stream, but the current one does not; " +
			"add the stream back (in a mixture, you can give it weight 0 to stop reading from it)")
	}
	if err := runstate.CheckVersion(c.Order); err != nil {
		return nil, c, err
	}
	// A cursor records the run state if its order depends on more than the options, as "streaming:auto" does.
	currentOrder := r.initialPlan.sampler.Cursor(0, 0).Order
	if runstate.IsRecorded(c.Order) || runstate.IsRecorded(currentOrder) {
		return r.resumeFromHistory(c)
	}
	at, mismatch := r.resumeUnchanged(c)
	if mismatch == nil { // the usual case
		return r.initialPlan, at, nil
	}
	if r.cfg.Sampler != nil || r.cfg.Select != nil { // with these options, the dataset must be unchanged
		return nil, c, mismatch
	}
	// The dataset may have changed in a way that the run state supports.
	next, at, err := r.resumeFromHistory(c)
	isGenericMismatch := errors.Is(err, runstate.ErrMismatch)
	singleSourceChanged := isGenericMismatch && !r.initialPlan.runState.IsMixture()
	unrecognizedOrder := errors.Is(err, runstate.ErrUnknownOrder)
	if unrecognizedOrder || singleSourceChanged { // the error from resumeUnchanged is more informative
		return nil, c, mismatch
	}
	return next, at, err
}

// resumeUnchanged returns the position of a cursor in the fresh plan. It fails unless the cursor has the
// same data and order.
func (r resumer) resumeUnchanged(c sampler.Cursor) (sampler.Cursor, error) {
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
		if err := r.set.Compare(savedData, r.cfg.Warn); err != nil {
			return c, err
		}
		c.Order, d.Data = savedOrder, "" // the datasets match, so remove both descriptions
	}
	at, err := d.Resume(clampToEpoch(c, d))
	if err != nil && c.Order != d.Order.String() {
		// An order's name includes its number of rows, and an older release may have read other rows from these files.
		err = r.addCompatibilityHint(err)
	}
	return at, err
}

// resumeFromHistory compares the run state in a cursor with the current dataset, and builds a plan that continues it.
func (r resumer) resumeFromHistory(c sampler.Cursor) (*samplingPlan, sampler.Cursor, error) {
	saved, err := runstate.Parse(c.Order)
	if err != nil {
		return nil, c, err
	}
	if err := r.checkSettings(c); err != nil {
		return nil, c, err
	}
	at := r.samplePosition(c, saved.Length())
	data := r.cfg.samplingInput(r.set)
	resumed, err := saved.Continue(data, at)
	if err == nil {
		err = r.checkChanges(resumed.Changes)
	}
	if fault.KindOf(err) == fault.BatchMismatch {
		return nil, c, fmt.Errorf("sampler: the saved state has global batch size %d, but the current size is %d: %w",
			c.Global, data.Global, err)
	}
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state is from a different dataset: %w", r.addCompatibilityHint(err))
	}
	plan, err := buildPlan(r.cfg, data, resumed.State)
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state does not match the dataset: %w", err)
	}
	return r.finishResume(plan, c, at, resumed.Warnings)
}

// addCompatibilityHint adds advice to err if an earlier release read different rows from the same files.
func (r resumer) addCompatibilityHint(err error) error {
	table := r.firstTable()
	if table == nil {
		return err
	}
	if advice := table.OldRows(); advice != "" {
		return fmt.Errorf("%w: %s", err, advice)
	}
	return err
}

// samplePosition converts a cursor to an epoch and a sample position, given the length of an epoch. The end of an epoch
// becomes the start of the next one.
func (r resumer) samplePosition(c sampler.Cursor, samplesPerEpoch int) runstate.EpochPosition {
	if c.Step >= r.stepsPerEpoch(c, samplesPerEpoch) {
		return runstate.EpochPosition{Epoch: c.Epoch + 1}
	}
	return runstate.EpochPosition{Epoch: c.Epoch, Position: c.Step * c.Global}
}

// stepsPerEpoch returns the number of steps after which an epoch is over, under the cursor's global batch size. With
// 10 rows and a global batch of 4, that is 3, or 2 if Config.DropLast or Config.Tail drops the last 2 rows.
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

// onlyDroppedRowsRemain reports whether c has completed all full steps of an epoch of the given length,
// and Config.DropLast omits the remaining rows.
func (r resumer) onlyDroppedRowsRemain(c sampler.Cursor, samplesPerEpoch int) bool {
	fullStepsDone := c.Step > 0 && c.Step >= samplesPerEpoch/c.Global
	return fullStepsDone && r.dropsPartialStep(c, samplesPerEpoch)
}

// dropsPartialStep reports whether Config.DropLast omits the incomplete last step of an epoch, under the cursor's
// global batch size. The step is kept if padding completes it: with 4 ranks and a global batch of 8, a remainder of
// 7 rows is padded to 8 and kept, while one of 3 rows is padded to 4 and dropped.
func (r resumer) dropsPartialStep(c sampler.Cursor, samplesPerEpoch int) bool {
	world := max(1, r.cfg.World)
	remainder := samplesPerEpoch % c.Global
	padding := (world - remainder%world) % world // up to a multiple of the world size
	isPadded := c.Tail == sampler.Pad && padding > 0
	paddingFillsStep := isPadded && remainder+padding >= c.Global
	return r.cfg.DropLast && !paddingFillsStep
}

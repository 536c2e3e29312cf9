package pipeline

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// resumer finds the plan and the position that continue a saved run. It changes nothing in the
// pipeline: Pipeline.Resume adopts its result.
//
// The entry point is continueBatches, which handles gradient accumulation. It calls resumeAtBoundary, which
// chooses one of three methods:
//
//   - resumeSame, if the dataset is unchanged and the options alone determine the order;
//   - resumeRunState, if the dataset has changed, or the cursor records the order's history (package runstate);
//   - resumeStreams, if the dataset contains a stream (packages streamstate and stream).
type resumer struct {
	*openData
	fresh *plan // the plan for a run that starts from the beginning
}

// continueBatches returns the plan that continues a run from cursor c, and the position in that plan. Its argument
// and result count batches. The methods that it calls count optimizer steps, so it converts in both directions.
func (r resumer) continueBatches(c sampler.Cursor) (next *plan, at sampler.Cursor, err error) {
	// saved is c rounded down to whole optimizer steps. With 3 batches per optimizer step (shape.Batches) and a
	// c.Step of 7, saved.Step is 2 and extraBatches is 1.
	saved, extraBatches, shape, err := splitCursor(c)
	if err != nil {
		return nil, c, err
	}
	if extraBatches > 0 {
		next, at, err = r.resumeMidStep(c, saved, shape)
	} else {
		next, at, err = r.resumeAtBoundary(saved)
	}
	if err != nil {
		// An error about a changed global batch size may name steps, which the user would mistake for batches.
		betweenAccumulatedSteps := extraBatches == 0 && shape.Batches > 1
		globalChanged := saved.Global != r.fresh.sampler.Global
		if betweenAccumulatedSteps && globalChanged {
			err = fmt.Errorf("%w (step numbers refer to optimizer steps of %d batches each)", err, shape.Batches)
		}
		return next, at, err
	}
	if !next.splitter.accumulates() {
		return next, at, nil
	}
	// Convert the position from optimizer steps back to batches.
	if at.Epoch != saved.Epoch { // the run continues with the next epoch
		extraBatches = 0
	}
	batchesDone := at.Step*next.splitter.Batches + extraBatches
	at.Step = min(batchesDone, next.steps) // the last optimizer step of an epoch may have fewer batches
	return next, at, nil
}

// resumeMidStep resumes in the middle of an optimizer step. saved and shape come from splitCursor(c). The
// interrupted step must consist of the same batches as before, so the accumulation settings and the dataset must
// be unchanged.
func (r resumer) resumeMidStep(c, saved sampler.Cursor, shape accumulation.Shape) (*plan, sampler.Cursor, error) {
	// Find the optimizer step's boundaries, in batches, to suggest them in error messages.
	stepStart := saved.Step * shape.Batches
	stepEnd := stepStart + shape.Batches
	if shape.Epoch > 0 { // the number of batches in an epoch, or 0 if it is endless
		stepEnd = min(stepEnd, shape.Epoch)
	}
	problem := fmt.Sprintf("sampler: the state was saved in the middle of an optimizer step (after batch %d of epoch %d)",
		c.Step, c.Epoch)
	advice := fmt.Sprintf("resume from the end of an optimizer step, such as after batch %d or %d", stepStart, stepEnd)
	world := max(1, r.cfg.World)
	global := r.fresh.sampler.Global
	if shape.Batches != r.cfg.accumulation() || shape.Ranks != world || c.Global != global {
		const text = "%s, gradient accumulation steps %d and global batch size %d"
		savedSettings := fmt.Sprintf(text, plural(shape.Ranks, "rank"), shape.Batches, c.Global)
		currentSettings := fmt.Sprintf(text, plural(world, "rank"), r.cfg.accumulation(), global)
		return nil, c, fmt.Errorf("%s: the saved run used %s, but this run uses %s; restore the original settings, or %s",
			problem, savedSettings, currentSettings, advice)
	}
	if !r.cfg.AllowChanges {
		return r.resumeAtBoundary(saved)
	}
	// Changes cannot take effect within an optimizer step, so continue with a copy that disallows them.
	strict := resumer{new(*r.openData), r.fresh}
	strict.cfg.AllowChanges = false
	next, at, err := strict.resumeAtBoundary(saved)
	if err != nil {
		return nil, c, fault.Optionf("%s, and Config.AllowChanges applies only between optimizer steps, so the run cannot resume: %w; "+
			"if the dataset has changed, %s", problem, err, advice)
	}
	return next, at, nil
}

// resumeAtBoundary returns the plan that continues a run, and the position in it. Both cursors count optimizer steps.
func (r resumer) resumeAtBoundary(c sampler.Cursor) (*plan, sampler.Cursor, error) {
	if c == (sampler.Cursor{}) {
		return r.fresh, c, nil
	}
	if r.set.HasStreams() {
		return r.resumeStreams(c)
	}
	if savedWithStreams := streamstate.Describes(c.Order); savedWithStreams {
		return nil, c, errors.New("sampler: the saved state is from a different dataset: " +
			"the original dataset contained a stream, but the current one does not; " +
			"use the original dataset, or keep the stream in the mixture with weight 0")
	}
	if err := runstate.CheckVersion(c.Order); err != nil {
		return nil, c, err
	}
	// An order is "recorded" if it depends on more than the options, such as on automatically chosen lanes.
	if runstate.IsRecorded(c.Order) || runstate.IsRecorded(r.fresh.sampler.Cursor(0, 0).Order) {
		return r.resumeRunState(c)
	}
	// In the usual case, nothing has changed, so mismatch is nil and the run continues with the fresh plan.
	at, mismatch := r.resumeSame(c)
	supportsChanges := r.cfg.Sampler == nil && r.cfg.Select == nil
	if mismatch == nil || !supportsChanges {
		return r.fresh, at, mismatch
	}
	// The cursor does not match as it is, but the dataset may have changed in a supported way.
	next, at, err := r.resumeRunState(c)
	singleSourceChanged := errors.Is(err, runstate.ErrOther) && !r.fresh.runState.Mixes()
	unrecognizedOrder := errors.Is(err, runstate.ErrUnknown)
	if unrecognizedOrder || singleSourceChanged {
		err = mismatch // the error from resumeSame is more informative
	}
	return next, at, err
}

// resumeSame returns the position of a cursor in the fresh plan. It fails unless the cursor has the
// same data and order.
func (r resumer) resumeSame(c sampler.Cursor) (_ sampler.Cursor, err error) {
	d := r.fresh.sampler
	globalChanged := c.Global > 0 && c.Global != d.Global
	// With 10 rows, a global batch of 4 and DropLast, the epoch is over after 8 rows. It must stay over even if a new
	// global batch of 2 would make a full step of the other 2.
	if globalChanged && r.onlyDroppedRowsRemain(c, d.Order.Len()) {
		c.Epoch, c.Step = c.Epoch+1, 0
	}
	// Cursor.Order has the form "<order>" or "<order> over <description of the dataset>".
	order, data, found := strings.Cut(c.Order, " over ")
	describesData := found && r.cfg.Sampler == nil // the name of a custom order may contain " over "
	if d.Data != "" || describesData {
		if err := r.set.Compare(data, r.cfg.Warn); err != nil {
			return c, err
		}
		// The datasets match, so remove their descriptions from both sides before d.Resume compares the rest.
		c.Order = order
		d.Data = ""
	}
	mayBeFromOldRelease := c.Order != d.Order.String() && r.oldReleaseAdvice() != ""
	c, err = d.Resume(withinEpoch(c, d))
	if err != nil && mayBeFromOldRelease {
		err = fmt.Errorf("%w: %s", err, r.oldReleaseAdvice())
	}
	return c, err
}

// onlyDroppedRowsRemain reports whether c has completed all full steps of an epoch of the given length,
// and Config.DropLast omits the remaining rows.
func (r resumer) onlyDroppedRowsRemain(c sampler.Cursor, length int) bool {
	fullStepsDone := c.Step > 0 && c.Step >= length/c.Global
	return fullStepsDone && r.dropsShortStep(c, length)
}

// withinEpoch clamps the step of c to the end of an epoch of d.
func withinEpoch(c sampler.Cursor, d sampler.Distributed) sampler.Cursor {
	if c.Global > 0 {
		stepsPerEpoch := (d.Order.Len()-1)/c.Global + 1 // rounds up without overflowing
		c.Step = min(c.Step, stepsPerEpoch)
	}
	return c
}

// resumeRunState implements resumeAtBoundary if the cursor records the history of the order, or the dataset has
// changed.
func (r resumer) resumeRunState(c sampler.Cursor) (*plan, sampler.Cursor, error) {
	saved, err := runstate.Parse(c.Order)
	if err != nil {
		return nil, c, err
	}
	if err := r.checkSettings(c); err != nil {
		return nil, c, err
	}
	at := r.positionOf(c, saved.Length())
	data := r.cfg.runData(r.set)
	resumed, err := saved.Continue(data, at)
	if err == nil {
		err = r.checkChanges(resumed.Changes)
	}
	if err != nil {
		if advice := r.oldReleaseAdvice(); advice != "" {
			err = fmt.Errorf("%w: %s", err, advice)
		}
		return nil, c, fmt.Errorf("sampler: the saved state is from a different dataset: %w", err)
	}
	plan, err := planOf(r.cfg, data, resumed.State)
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state does not match the dataset: %w", err)
	}
	return r.resumeAt(plan, c, at, resumed.Warnings)
}

// checkChanges fails if the data of a run has changed, and Config.AllowChanges isn't set.
func (r resumer) checkChanges(changes []string) error {
	if len(changes) == 0 || r.cfg.AllowChanges {
		return nil
	}
	return fault.Optionf("%s; to resume with these changes, set Config.AllowChanges", strings.Join(changes, "; "))
}

// resumeAt converts the sample position at to a cursor in plan next. It fails if the position is not a step
// boundary under the new global batch size. The warnings are emitted only on success.
func (r resumer) resumeAt(next *plan, c sampler.Cursor, at runstate.EpochPosition, warnings []string) (*plan, sampler.Cursor, error) {
	c.Order = next.sampler.Cursor(0, 0).Order // the caller has already checked the order, so make Resume accept it
	if next.stream != nil {                   // for streams, the position is already aligned to the new global batch
		c.Global = next.sampler.Global
	}
	c.Epoch = at.Epoch
	c.Step = at.Position / c.Global
	c, err := next.sampler.Resume(withinEpoch(c, next.sampler))
	if err != nil {
		return nil, c, err
	}
	for _, warning := range warnings {
		r.cfg.Warn(warning)
	}
	return next, c, nil
}

// oldReleaseAdvice returns advice if an earlier release read different rows from the same files, or "".
func (r resumer) oldReleaseAdvice() string {
	if r.firstTable() == nil {
		return ""
	}
	return r.firstTable().OldRows()
}

// checkSettings fails if the cursor's Seed or Tail differs from the Config, or its numbers are invalid.
func (r resumer) checkSettings(c sampler.Cursor) error {
	d := r.fresh.sampler
	// Neutralize the order and the step, so that Resume checks only the rest. A negative step stays invalid.
	c.Order = d.Cursor(0, 0).Order
	c.Step = min(c.Step, 0)
	_, err := d.Resume(c)
	return err
}

// positionOf converts a cursor to an epoch and a sample position, given the length of an epoch. If all remaining
// rows would be dropped, it returns the start of the next epoch. It does not apply to streams: see package
// streamstate.
func (r resumer) positionOf(c sampler.Cursor, length int) runstate.EpochPosition {
	// With 10 rows and a global batch of 4, there are 2 full steps and a remainder of 2 rows. The epoch is over after
	// 3 steps, or after 2 if Config.DropLast or Config.Tail drops the remainder.
	fullSteps := length / c.Global
	remainder := length % c.Global
	tailDropsRemainder := c.Tail == sampler.Drop && remainder < max(1, r.cfg.World) // less than one row per rank
	dropsRemainder := r.dropsShortStep(c, length) || tailDropsRemainder
	endsWithFullStep := remainder == 0 || (dropsRemainder && fullSteps > 0)
	epochIsOver := c.Step > fullSteps
	if endsWithFullStep {
		epochIsOver = c.Step >= fullSteps
	}
	if epochIsOver {
		return runstate.EpochPosition{Epoch: c.Epoch + 1}
	}
	return runstate.EpochPosition{Epoch: c.Epoch, Position: c.Step * c.Global}
}

// dropsShortStep reports whether Config.DropLast omits the incomplete last step of an epoch, under the cursor's
// global batch size. The step is kept if padding completes it: with 4 ranks and a global batch of 8, a remainder of
// 7 rows is padded to 8 and kept, while one of 3 rows is padded to 4 and dropped.
func (r resumer) dropsShortStep(c sampler.Cursor, length int) bool {
	world := max(1, r.cfg.World)
	remainder := length % c.Global
	padding := (world - remainder%world) % world
	filled := c.Tail == sampler.Pad && padding > 0 && remainder+padding >= c.Global
	return r.cfg.DropLast && !filled
}

// resumeStreams implements resumeAtBoundary for data with streams: see package streamstate.
func (r resumer) resumeStreams(c sampler.Cursor) (*plan, sampler.Cursor, error) {
	saved, err := streamstate.Parse(c.Order)
	if err != nil {
		return nil, c, err
	}
	marks, err := saved.Bookmarks(c.Bookmarks)
	if err != nil {
		return nil, c, err
	}
	counts, err := tally.Parse(c.Bookmarks, len(saved.Sources))
	if err != nil {
		return nil, c, err
	}
	if err := r.checkSettings(c); err != nil {
		return nil, c, err
	}
	whyLanesMustStay := func(id int) string { return r.laneChangeObstacle(id, c, saved, marks, counts) }
	data := r.cfg.runData(r.set)
	resumed, err := saved.Continue(streamstate.Data{Data: data, DropLast: r.cfg.DropLast, KeepsLanes: whyLanesMustStay}, c)
	if err == nil {
		err = r.checkChanges(resumed.Changes)
	}
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state does not match the dataset: %w", err)
	}
	plan, err := streamPlanOf(r.cfg, data, resumed.Run)
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state does not match the dataset: %w", err)
	}
	plan, at, err := r.resumeAt(plan, c, resumed.At, resumed.Warnings)
	if err != nil {
		return nil, c, err
	}
	err = plan.stream.load(marks, counts, at, r.cfg) // determines the file position at which each lane resumes
	return plan, at, err
}

// laneChangeObstacle returns "" if the number of lanes of the source with the given ID may change now. Otherwise it
// returns advice on how to make that possible. saved, marks and counts are the parsed parts of c.
//
// A change requires Config.AllowChanges, and bookmarks (the saved positions of the lanes) with the details that older
// releases did not record.
func (r resumer) laneChangeObstacle(id int, c sampler.Cursor, saved streamstate.State, marks streamstate.Bookmarks, counts tally.RunCounts) string {
	const adviceToTrainFirst = "train with this version until every lane (parallel reader) has produced a row, save the state, " +
		"and resume from it with Config.AllowChanges"
	hasStarted := c.Epoch > 0 || c.Step > 0
	if hasStarted && !marks.AreRecent() {
		return adviceToTrainFirst
	}
	// All ranks must reach the same decision, so inspect individual bookmarks only if the cursor has those of every rank.
	hasAllRanks := len(counts) > 0 && counts.Conflict() == nil && counts.MissingRanks() == nil
	if hasAllRanks && !bookmark.HasRecords(marks.Of(id), slices.Max(saved.Sources[id].AllLanes())) {
		return adviceToTrainFirst
	}
	if !r.cfg.AllowChanges {
		return "resume with Config.AllowChanges from a state saved at the end of an optimizer step"
	}
	return ""
}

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
// It begins in continueBatches, which handles accumulation. continuation then chooses among three
// ways:
//
//   - resumeSame, for counted rows whose order follows from the options and hasn't changed;
//   - resumeRunState, for other counted rows: see package runstate;
//   - resumeStreams, for data with a stream: see packages streamstate and stream.
type resumer struct {
	*openData
	fresh *plan // of a run that begins
}

// continueBatches returns the plan that continues a run, and the position in it. With accumulation,
// the steps of both cursors count batches, while continuation counts optimizer steps.
func (r resumer) continueBatches(c sampler.Cursor) (next *plan, at sampler.Cursor, err error) {
	saved, within, shape, err := splitCursor(c)
	if err != nil {
		return nil, c, err
	}
	if within > 0 {
		next, at, err = r.continueStep(c, saved, shape)
	} else {
		next, at, err = r.continuation(saved)
	}
	if err != nil && within == 0 && shape.Batches > 1 && saved.Global != r.fresh.sampler.Global {
		err = fmt.Errorf("%w (step numbers refer to optimizer steps of %d batches each)", err, shape.Batches)
	}
	if err != nil || !next.splitter.accumulates() {
		return next, at, err
	}
	if at.Epoch != saved.Epoch {
		within = 0
	}
	at.Step = min(at.Step*next.splitter.Batches+within, next.steps)
	return next, at, nil
}

// continueStep is continuation for a cursor c within an optimizer step. saved and shape are its
// results of splitCursor. That step must have the same batches as before, so neither the shape nor
// the data may have changed.
func (r resumer) continueStep(c, saved sampler.Cursor, shape accumulation.Shape) (*plan, sampler.Cursor, error) {
	before := saved.Step * shape.Batches
	after := before + shape.Batches
	if shape.Epoch > 0 {
		after = min(after, shape.Epoch)
	}
	where := fmt.Sprintf("sampler: the state was saved in the middle of an optimizer step (after batch %d of epoch %d)",
		c.Step, c.Epoch)
	nearest := fmt.Sprintf("resume from the end of an optimizer step, such as after batch %d or %d", before, after)
	world, global := max(1, r.cfg.World), r.fresh.sampler.Global
	if shape.Batches != r.cfg.accumulation() || shape.Ranks != world || c.Global != global {
		const text = "%s, gradient accumulation steps %d and global batch size %d"
		then := fmt.Sprintf(text, plural(shape.Ranks, "rank"), shape.Batches, c.Global)
		now := fmt.Sprintf(text, plural(world, "rank"), r.cfg.accumulation(), global)
		return nil, c, fmt.Errorf("%s: the saved run used %s, but this run uses %s; restore the original settings, or %s",
			where, then, now, nearest)
	}
	if !r.cfg.AllowChanges {
		return r.continuation(saved)
	}
	strict := resumer{new(*r.openData), r.fresh}
	strict.cfg.AllowChanges = false
	next, at, err := strict.continuation(saved)
	if err != nil {
		return nil, c, fault.Optionf("%s, so Config.AllowChanges has no effect: %w; if the dataset has changed, %s",
			where, err, nearest)
	}
	return next, at, nil
}

// continuation returns the plan that continues a run, and the position in it.
func (r resumer) continuation(c sampler.Cursor) (*plan, sampler.Cursor, error) {
	if c == (sampler.Cursor{}) {
		return r.fresh, c, nil
	}
	if r.set.HasStreams() {
		return r.resumeStreams(c)
	}
	if streamstate.Describes(c.Order) {
		return nil, c, errors.New("sampler: the saved state is from a different dataset: " +
			"the original dataset contained a stream, but the current one does not; " +
			"use the original dataset, or keep the stream in the mixture with weight 0")
	}
	if err := runstate.CheckVersion(c.Order); err != nil {
		return nil, c, err
	}
	if runstate.IsRecorded(c.Order) || runstate.IsRecorded(r.fresh.sampler.Cursor(0, 0).Order) {
		return r.resumeRunState(c)
	}
	at, refusal := r.resumeSame(c)
	if refusal == nil || r.cfg.Sampler != nil || r.cfg.Select != nil {
		return r.fresh, at, refusal
	}
	next, at, err := r.resumeRunState(c)
	if errors.Is(err, runstate.ErrUnknown) || errors.Is(err, runstate.ErrOther) && !r.fresh.runState.Mixes() {
		err = refusal // it says more
	}
	return next, at, err
}

// resumeSame returns the position of a cursor in the fresh plan. It fails unless the cursor has the
// same data and order.
func (r resumer) resumeSame(c sampler.Cursor) (_ sampler.Cursor, err error) {
	d := r.fresh.sampler
	if c.Step > 0 && c.Global > 0 && c.Global != d.Global && c.Step >= d.Order.Len()/c.Global && r.dropsShortStep(c, d.Order.Len()) {
		c.Epoch, c.Step = c.Epoch+1, 0 // the old run had dropped the rest
	}
	if order, data, ok := strings.Cut(c.Order, " over "); d.Data != "" || ok && r.cfg.Sampler == nil {
		if err := r.set.Compare(data, r.cfg.Warn); err != nil {
			return c, err
		}
		c.Order, d.Data = order, ""
	}
	otherRows := c.Order != d.Order.String() && r.oldRows() != ""
	if c, err = d.Resume(withinEpoch(c, d)); err != nil && otherRows {
		err = fmt.Errorf("%w: %s", err, r.oldRows())
	}
	return c, err
}

// withinEpoch moves a cursor that is past the end of an epoch of d to that end, as positionOf does.
func withinEpoch(c sampler.Cursor, d sampler.Distributed) sampler.Cursor {
	if c.Global > 0 {
		c.Step = min(c.Step, (d.Order.Len()-1)/c.Global+1) // divideUp may overflow
	}
	return c
}

// resumeRunState is continuation for a run whose state is stored as JSON, or whose data has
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
	next, err := saved.Continue(data, at)
	if err == nil {
		err = r.checkChanges(next.Changes)
	}
	if err != nil {
		if advice := r.oldRows(); advice != "" {
			err = fmt.Errorf("%w: %s", err, advice)
		}
		return nil, c, fmt.Errorf("sampler: the saved state is from a different dataset: %w", err)
	}
	plan, err := planOf(r.cfg, data, next.State)
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state does not match the dataset: %w", err)
	}
	return r.resumeAt(plan, c, at, next.Warnings)
}

// checkChanges fails if the data of a run has changed, and Config.AllowChanges isn't set.
func (r resumer) checkChanges(changes []string) error {
	if len(changes) == 0 || r.cfg.AllowChanges {
		return nil
	}
	return fault.Optionf("%s; to resume with these changes, set Config.AllowChanges", strings.Join(changes, "; "))
}

// resumeAt converts a position to a step of the next plan, and returns the results of continuation.
// It fails if no step of the new global batch begins there. Otherwise it gives the warnings.
func (r resumer) resumeAt(next *plan, c sampler.Cursor, at runstate.EpochPosition, warnings []string) (*plan, sampler.Cursor, error) {
	c.Order = next.sampler.Cursor(0, 0).Order
	if next.stream != nil { // its position is a step of the new batch already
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

func (r resumer) oldRows() string {
	if r.firstTable() == nil {
		return ""
	}
	return r.firstTable().OldRows()
}

// checkSettings fails if a cursor has another seed or tail, or impossible numbers.
func (r resumer) checkSettings(c sampler.Cursor) error {
	d := r.fresh.sampler
	c.Order, c.Step = d.Cursor(0, 0).Order, min(c.Step, 0)
	_, err := d.Resume(c)
	return err
}

// positionOf returns the position of a cursor over counted rows, whose epochs have a length. If
// only rows that the run drops are left, the epoch has ended. Streams have another rule: see
// package streamstate.
func (r resumer) positionOf(c sampler.Cursor, length int) runstate.EpochPosition {
	whole, rest := length/c.Global, length%c.Global
	dropsRest := r.dropsShortStep(c, length) || c.Tail == sampler.Drop && rest < max(1, r.cfg.World)
	if c.Step > whole || c.Step == whole && (rest == 0 || dropsRest && whole > 0) {
		return runstate.EpochPosition{Epoch: c.Epoch + 1}
	}
	return runstate.EpochPosition{Epoch: c.Epoch, Position: c.Step * c.Global}
}

// dropsShortStep reports whether Config.DropLast omits the rows after the last multiple of a cursor's
// global batch. It doesn't if padding makes a whole step of them.
func (r resumer) dropsShortStep(c sampler.Cursor, length int) bool {
	world := max(1, r.cfg.World)
	rest := length % c.Global
	filled := c.Tail == sampler.Pad && rest%world > 0 && rest+world-rest%world >= c.Global
	return r.cfg.DropLast && !filled
}

// resumeStreams is continuation for data with streams. Package streamstate explains its steps.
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
	keepsLanes := func(id int) string {
		// All ranks must decide alike, so single bookmarks count only if they all have the same.
		hasAllRanks := len(counts) > 0 && counts.Conflict() == nil && counts.MissingRanks() == nil
		isOld := !marks.AreRecent() && (c.Epoch > 0 || c.Step > 0)
		if isOld || hasAllRanks && !bookmark.HasRecords(marks.Of(id), slices.Max(saved.Sources[id].AllLanes())) {
			return "train with this version until every stream lane has produced a row, save the state, " +
				"and resume from it with Config.AllowChanges"
		}
		if !r.cfg.AllowChanges {
			return "resume with Config.AllowChanges from a state saved at the end of an optimizer step"
		}
		return ""
	}
	data := r.cfg.runData(r.set)
	next, err := saved.Continue(streamstate.Data{Data: data, DropLast: r.cfg.DropLast, KeepsLanes: keepsLanes}, c)
	if err == nil {
		err = r.checkChanges(next.Changes)
	}
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state does not match the dataset: %w", err)
	}
	plan, err := streamPlanOf(r.cfg, data, next.Run)
	if err != nil {
		return nil, c, fmt.Errorf("sampler: the saved state does not match the dataset: %w", err)
	}
	plan, at, err := r.resumeAt(plan, c, next.At, next.Warnings)
	if err != nil {
		return nil, c, err
	}
	return plan, at, plan.stream.load(marks, counts, at, r.cfg)
}

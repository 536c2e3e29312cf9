package loop

import (
	"context"
	"errors"
	"maps"
	"math"
	"strconv"

	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// state is stored in checkpoints besides the tensors. Programs decode it strictly,
// so it can't gain a field: use notes.
type state struct {
	Cursor  sampler.Cursor    `json:"cursor"`
	World   int               `json:"world"`
	Options map[string]string `json:"options"`
}

// A checkpoint is saved before its evaluation and OnEpoch, so that nothing is lost if
// they fail. Its notes tell a resumed run what is left to do.
const (
	endNote        = "epoch_end"  // at the end of an epoch: pending or finished; without it, a metric means finished
	evaluationNote = "evaluation" // within an epoch: pending, if the run has ended there
	lossNote       = "epoch_loss" // Epoch.Loss so far, until the epoch's end is finished
	rowsNote       = "rows"       // none, if all steps so far were empty

	pending  = "pending"
	finished = "finished"
	none     = "none"
)

// saving says when a rank wants checkpoints. Only rank 0 saves, so all follow its
// settings.
type saving struct {
	On    bool
	Every int // updates
}

// lock keeps other runs out of the checkpoint directory until this one ends.
func (t *training) lock() error {
	if t.Checkpoint == "" {
		return nil
	}
	release, err := checkpoint.Claim(t.Checkpoint)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Log.Warn("the checkpoint directory does not support locking, so concurrent runs could overwrite "+
			"each other's checkpoints; use a separate directory for each run", "error", err)
	} else if err != nil {
		return err
	}
	t.closers = append(t.closers, release)
	return nil
}

func (t *training) restore(ctx context.Context, updates int) error {
	c, err := checkpoint.Load(t.Checkpoint, checkpoint.Latest, nil)
	if err != nil {
		return err
	}
	t.newest = checkpoint.Checkpoint{Step: c.Step, Metric: c.Metric, MetricName: c.MetricName, Notes: map[string]string{}}
	maps.Copy(t.newest.Notes, c.Notes)
	t.hasRows = updates > 0 && c.Notes[rowsNote] != none
	if t.group.Rank() == 0 && t.Test != nil {
		if t.ranking, err = readRanking(t.Checkpoint); err != nil {
			return err
		}
	}
	return t.ddp.Restore(ctx, updates, c.Tensors)
}

// savedLoss returns the lossNote of a checkpoint, or NaN for an old one without it.
func savedLoss(c checkpoint.Checkpoint) float64 {
	loss, err := strconv.ParseFloat(c.Notes[lossNote], 64)
	if err != nil {
		return math.NaN()
	}
	return loss
}

// save saves a checkpoint on rank 0, unless the ranks' models differ. All ranks call it.
func (t *training) save(ctx context.Context) error {
	if !t.saving.On {
		return nil
	}
	if err := t.ddp.Compare(ctx); err != nil {
		return err
	}
	at, err := t.cursor(ctx)
	if err != nil || t.group.Rank() != 0 {
		return err
	}
	if t.newest.Step != t.ddp.Steps() { // otherwise its metric still holds
		t.newest = checkpoint.Checkpoint{Step: t.ddp.Steps()}
	}
	t.newest.Notes = t.notes()
	c := t.newest
	c.State = state{at, t.group.Size(), t.Options}
	if c.Tensors, err = t.ddp.Save(); err != nil {
		return err
	}
	return t.ignoreCleanup(checkpoint.Save(t.Checkpoint, c, t.Keep))
}

// notes returns the notes of a new checkpoint.
func (t *training) notes() map[string]string {
	if t.ddp.Steps() == 0 {
		return nil
	}
	notes := map[string]string{lossNote: strconv.FormatFloat(t.losses.mean(), 'g', -1, 64)}
	if t.at.Step == 0 {
		notes[endNote] = pending
	} else if t.Test != nil && t.ddp.Steps() == t.stop {
		notes[evaluationNote] = pending
	}
	if !t.hasRows {
		notes[rowsNote] = none
	}
	return notes
}

// saveResult adds the metric to the newest checkpoint, and records that nothing is
// pending there, on rank 0.
func (t *training) saveResult() error {
	if !t.savesCheckpoints() {
		return nil
	}
	c := &t.newest
	if t.Test != nil {
		c.Metric, c.MetricName = t.measure()
	}
	delete(c.Notes, evaluationNote)
	if t.at.Step == 0 {
		delete(c.Notes, lossNote)
		delete(c.Notes, endNote)
	}
	if t.at.Step == 0 && c.Metric == nil {
		c.Notes[endNote] = finished
	}
	return t.ignoreCleanup(checkpoint.Amend(t.Checkpoint, *c, t.Keep))
}

// saveMetric is like saveResult, but leaves the end of the epoch pending, so that a resumed run calls OnEpoch again.
func (t *training) saveMetric() error {
	if !t.savesCheckpoints() || t.Test == nil {
		return nil
	}
	t.newest.Metric, t.newest.MetricName = t.measure()
	t.newest.Notes[endNote] = pending // checkpoints of early releases lack the note
	return t.ignoreCleanup(checkpoint.Amend(t.Checkpoint, t.newest, t.Keep))
}

// savesCheckpoints reports whether this rank writes checkpoints.
func (t *training) savesCheckpoints() bool { return t.saving.On && t.group.Rank() == 0 }

// ignoreCleanup logs that old checkpoints couldn't be removed. The run
// continues.
func (t *training) ignoreCleanup(err error) error {
	if errors.Is(err, checkpoint.ErrCleanup) {
		t.Log.Warn("failed to remove old checkpoints", "error", err)
		return nil
	}
	return err
}

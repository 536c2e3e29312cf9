package loop

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"strconv"

	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// state is the training loop's state, stored as JSON in each checkpoint. Do not add fields, because existing programs
// reject unknown ones; use Checkpoint.Notes instead.
type state struct {
	Cursor  sampler.Cursor    `json:"cursor"`
	World   int               `json:"world"`
	Options map[string]string `json:"options"`
}

// Keys and values of Checkpoint.Notes. A checkpoint is saved before evaluation and OnEpoch run, so that no training
// is lost if they fail. The notes record which of them a resumed run still has to do.
const (
	epochEndNote   = "epoch_end"  // status of end-of-epoch work; if absent, a saved metric implies "finished"
	evaluationNote = "evaluation" // "pending" if the run ended mid-epoch and has not been evaluated yet
	lossNote       = "epoch_loss" // the epoch's mean loss so far; removed once the epoch is finished
	rowsNote       = "rows"       // "none" if every step so far was empty

	notePending  = "pending"
	noteFinished = "finished"
	noteNone     = "none"
)

// saveSettings specifies whether and how often checkpoints are saved. Only rank 0 writes checkpoints, so all ranks
// use rank 0's settings.
type saveSettings struct {
	On    bool
	Every int // number of updates between periodic checkpoints; 0 disables them
}

// lockCheckpointDir locks the checkpoint directory against other runs until this run ends.
func (t *training) lockCheckpointDir() error {
	if t.Checkpoint == "" {
		return nil
	}
	release, err := checkpoint.Claim(t.Checkpoint)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Log.Warn("the checkpoint directory does not support locking, so a second run in it "+
			"would stop this one; use a separate directory for each run", "error", err)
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
	t.latest = checkpoint.Checkpoint{Step: c.Step, Metric: c.Metric, MetricName: c.MetricName, Notes: map[string]string{}}
	maps.Copy(t.latest.Notes, c.Notes)
	t.hasRows = updates > 0 && c.Notes[rowsNote] != noteNone
	if t.group.Rank() == 0 && t.Test != nil {
		if t.metricHistory, err = readMetricHistory(t.Checkpoint); err != nil {
			return err
		}
	}
	return t.ddp.Restore(ctx, updates, c.Tensors)
}

// savedLoss returns the mean epoch loss recorded in c, or NaN if there is none, as in checkpoints from older
// releases.
func savedLoss(c checkpoint.Checkpoint) float64 {
	loss, err := strconv.ParseFloat(c.Notes[lossNote], 64)
	if err != nil {
		return math.NaN()
	}
	return loss
}

// save verifies that the parameters are identical on all ranks, and then writes a checkpoint on rank 0. All ranks
// must call it.
func (t *training) save(ctx context.Context) error {
	if !t.saveSettings.On {
		return nil
	}
	if t.BeforeSave != nil {
		if err := t.BeforeSave(); err != nil {
			return err
		}
	}
	if err := t.ddp.Compare(ctx); err != nil { // this also waits for the other ranks' BeforeSave
		return err
	}
	at, err := t.gatherCursor(ctx)
	if err != nil || t.group.Rank() != 0 {
		return err
	}
	if t.latest.Step != t.ddp.Steps() { // when saving the same update again, keep its metric
		t.latest = checkpoint.Checkpoint{Step: t.ddp.Steps()}
	}
	t.latest.Notes = t.checkpointNotes()
	c := t.latest
	at.Order = t.tablePrefix + at.Order
	c.State = state{at, t.group.Size(), t.Options}
	if c.Tensors, err = t.ddp.Save(); err != nil {
		return err
	}
	return t.ignoreCleanupError(checkpoint.Save(t.Checkpoint, c, t.Keep))
}

// checkNotes returns an error if Run.Notes has a key that the training loop uses.
func (r *Run) checkNotes() error {
	for _, key := range []string{epochEndNote, evaluationNote, lossNote, rowsNote} {
		if _, ok := r.Notes[key]; ok {
			return fmt.Errorf("loop: the key %q of Run.Notes is reserved; use another key", key)
		}
	}
	return nil
}

// checkpointNotes returns the Notes for a new checkpoint, which contain Run.Notes, the epoch's mean loss and any work
// that is still pending.
func (t *training) checkpointNotes() map[string]string {
	notes := map[string]string{}
	maps.Copy(notes, t.Notes)
	if t.ddp.Steps() == 0 {
		return notes
	}
	notes[lossNote] = strconv.FormatFloat(t.losses.mean(), 'g', -1, 64)
	if t.position.Step == 0 {
		notes[epochEndNote] = notePending
	} else if t.Test != nil && t.ddp.Steps() == t.finalUpdate {
		notes[evaluationNote] = notePending
	}
	if !t.hasRows {
		notes[rowsNote] = noteNone
	}
	return notes
}

// saveResult records the evaluation metric in the latest checkpoint, and marks the checkpoint's pending work as done.
// It does nothing on ranks other than 0.
func (t *training) saveResult() error {
	if !t.savesCheckpoints() {
		return nil
	}
	c := &t.latest
	if t.Test != nil {
		c.Metric, c.MetricName = t.checkpointMetric()
	}
	delete(c.Notes, evaluationNote)
	if t.position.Step == 0 {
		delete(c.Notes, lossNote)
		delete(c.Notes, epochEndNote)
	}
	if t.position.Step == 0 && c.Metric == nil {
		c.Notes[epochEndNote] = noteFinished
	}
	return t.ignoreCleanupError(checkpoint.Amend(t.Checkpoint, *c, t.Keep))
}

// saveMetric is like saveResult, but leaves the end of the epoch pending, so that a resumed run calls OnEpoch again.
func (t *training) saveMetric() error {
	if !t.savesCheckpoints() || t.Test == nil {
		return nil
	}
	t.latest.Metric, t.latest.MetricName = t.checkpointMetric()
	t.latest.Notes[epochEndNote] = notePending // checkpoints of early releases lack the note
	return t.ignoreCleanupError(checkpoint.Amend(t.Checkpoint, t.latest, t.Keep))
}

// savesCheckpoints reports whether this rank writes checkpoints.
func (t *training) savesCheckpoints() bool { return t.saveSettings.On && t.group.Rank() == 0 }

// ignoreCleanupError logs a warning and returns nil if err only means that old checkpoints could not be cleaned up.
// It returns other errors unchanged.
func (t *training) ignoreCleanupError(err error) error {
	if errors.Is(err, checkpoint.ErrCleanup) {
		t.Log.Warn("failed to remove old checkpoints", "error", err)
		return nil
	}
	return err
}

package loop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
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

// The notes of a checkpoint at the end of an epoch.
const (
	endNote  = "epoch_end"  // pending or finished; a metric also means finished
	lossNote = "epoch_loss" // Epoch.Loss, while the end is pending
)

// The end of an epoch is its evaluation and OnEpoch. They follow the checkpoint.
const (
	pending  = "pending"
	finished = "finished"
	unknown  = "unknown" // an old checkpoint without a metric: pending if the run has Test
)

func pendingNotes(loss float64) map[string]string {
	return map[string]string{endNote: pending, lossNote: strconv.FormatFloat(loss, 'g', -1, 64)}
}

// Start is the starting point of a run: the beginning, or a checkpoint. Most
// programs don't need it, since [Run.Train] looks for the checkpoint itself.
type Start struct {
	Resumed bool           // there is a checkpoint
	Updates int            // number of updates before the checkpoint
	At      sampler.Cursor // the next step
	Saved   sampler.Cursor // the same, in steps of the global batch that the checkpoint has

	end  string // of the epoch before At: pending, unknown, or else finished
	loss string // of that epoch, if its end is pending
}

// TotalUpdates returns the number of updates at the end of the last epoch,
// including those before s. Learning rate schedules need it. For a new run, s
// is the zero Start.
func (s Start) TotalUpdates(order sampler.Distributed, epochs, accumulate int) int {
	accumulate = max(1, accumulate)
	updates := func(steps int) int { return (steps + accumulate - 1) / accumulate }
	return s.Updates + updates(order.Steps()-s.At.Step) + (epochs-s.At.Epoch-1)*updates(order.Steps())
}

// FindStart returns the start of a run with this order: the newest checkpoint
// in dir, or the beginning if there is none or dir is "".
func FindStart(dir string, order sampler.Distributed) (Start, error) {
	return findStart(dir, order, order.Resume)
}

// Resumer is data that takes over what a cursor records, such as a pipeline.Pipeline: the lanes of
// "streaming:auto", and the stages of a mixture. Its Sampler may be another after Resume.
type Resumer interface {
	Sampler() sampler.Distributed
	Resume(sampler.Cursor) (epoch, skip int, err error)
}

// FindStartOf is [FindStart] for a pipeline, which it resumes from the checkpoint.
func FindStartOf(dir string, data Resumer) (Start, error) {
	return findStart(dir, data.Sampler(), func(saved sampler.Cursor) (sampler.Cursor, error) {
		epoch, skip, err := data.Resume(saved)
		return data.Sampler().Cursor(epoch, skip), err
	})
}

// findStart finds the start of the run, and takes the order that a pipeline has from there on.
func (t *training) findStart() (Start, error) {
	data, ok := t.Data.(Resumer)
	if _, piped := t.Data.(pipeline); !ok || !piped {
		return FindStart(t.Checkpoint, t.Order)
	}
	start, err := FindStartOf(t.Checkpoint, data)
	t.Order = data.Sampler()
	return start, err
}

func findStart(dir string, order sampler.Distributed, resume func(sampler.Cursor) (sampler.Cursor, error)) (Start, error) {
	beginning := Start{At: order.Cursor(0, 0), Saved: order.Cursor(0, 0)}
	if dir == "" {
		return beginning, nil
	}
	var saved state
	c, err := checkpoint.Peek(dir, checkpoint.Latest, &saved)
	if errors.Is(err, fs.ErrNotExist) {
		return beginning, nil
	}
	if err != nil {
		return Start{}, err
	}
	at, err := resume(saved.Cursor)
	if err != nil {
		return Start{}, fmt.Errorf("checkpoint %s: %w", dir, err)
	}
	start := Start{Resumed: true, Updates: c.Step, At: at, Saved: saved.Cursor}
	if at.Epoch == 0 || at.Step > 0 || c.Metric != nil {
		return start, nil
	}
	start.end = cmp.Or(c.Notes[endNote], unknown)
	start.loss = c.Notes[lossNote]
	return start, nil
}

// lock keeps other runs out of the checkpoint directory until this one ends.
func (t *training) lock() error {
	if t.Checkpoint == "" {
		return nil
	}
	release, err := checkpoint.Claim(t.Checkpoint)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Log.Warn("can't lock the checkpoint directory: don't start another run in it", "error", err)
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
	if t.group.Rank() == 0 && t.Test != nil {
		if t.ranking, err = readRanking(t.Checkpoint); err != nil {
			return err
		}
	}
	return t.ddp.Restore(ctx, updates, c.Tensors)
}

// save saves a checkpoint, on rank 0. All ranks call it.
func (t *training) save(ctx context.Context, notes map[string]string) error {
	if t.Checkpoint == "" {
		return nil
	}
	at, err := t.cursor(ctx)
	if err != nil || t.group.Rank() != 0 {
		return err
	}
	tensors, err := t.ddp.Save()
	if err != nil {
		return err
	}
	return t.ignoreCleanup(checkpoint.Save(t.Checkpoint, checkpoint.Checkpoint{
		Step: t.ddp.Steps(), Tensors: tensors, State: state{at, t.group.Size(), t.Options}, Notes: notes,
	}, t.Keep))
}

// saveEnd records in the checkpoint of this step that its epoch is finished, and
// adds the metric, on rank 0.
func (t *training) saveEnd() error {
	if t.Checkpoint == "" || t.group.Rank() != 0 {
		return nil
	}
	c := checkpoint.Checkpoint{Step: t.ddp.Steps()}
	if t.Test != nil {
		c.Metric, c.MetricName = t.measure()
	}
	if c.Metric == nil {
		c.Notes = map[string]string{endNote: finished}
	}
	return t.ignoreCleanup(checkpoint.Amend(t.Checkpoint, c, t.Keep))
}

// ignoreCleanup logs that old checkpoints couldn't be removed. The run
// continues.
func (t *training) ignoreCleanup(err error) error {
	if errors.Is(err, checkpoint.ErrCleanup) {
		t.Log.Warn("old checkpoints were not removed", "error", err)
		return nil
	}
	return err
}

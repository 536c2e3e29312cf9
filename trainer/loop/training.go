package loop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/rows/accumulation"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// training is a run in progress.
type training struct {
	Run
	group    trainer.Group
	perEpoch int                // number of steps
	shape    accumulation.Shape // of Data
	ddp      *trainer.DDP[*batch.Batch]
	tests    pinned.Source
	closers  []func() error // of the feeders and the checkpoint directory
	stopper  stopper
	ranking  ranking
	saving   saving                // of rank 0
	newest   checkpoint.Checkpoint // without tensors and state; only rank 0 keeps it up to date

	at      sampler.Cursor // after the last step
	stop    int            // number of updates at which the run ends
	tested  int            // number of updates at the last evaluation
	losses  mean           // of this epoch
	hasRows bool           // some rank is known to have trained on a row, also before a resume
	result  Result
}

// close releases what the run holds.
func (t *training) close(err *error) {
	for _, close := range t.closers {
		*err = cmp.Or(*err, close())
	}
}

// begin initializes the model on all ranks, or restores it from the checkpoint.
func (t *training) begin(ctx context.Context) error {
	if err := disk.CheckOutput(t.Checkpoint); err != nil {
		return fmt.Errorf("loop: Run.Checkpoint: %w", err)
	}
	if t.group.Rank() == 0 {
		if err := t.lock(); err != nil {
			return err
		}
	}
	// This is also a barrier: rank 0 may still have been saving the end of an earlier
	// run of this group.
	all, err := trainer.Gather(ctx, t.group, saving{On: t.Checkpoint != "", Every: t.SaveEvery})
	if err != nil {
		return err
	}
	t.saving = all[0]
	start, err := t.findStart()
	if err != nil {
		return err
	}
	if start.Resumed && !t.Resume {
		return fmt.Errorf("loop: directory %s already contains a checkpoint from update %d; "+
			"set Run.Resume to resume from it, or use a different directory", t.Checkpoint, start.Updates)
	}
	t.at = start.At
	t.shape = shapeOf(t.Data)
	t.perEpoch = batchesOf(t.Data, t.Order, t.DropLast)
	t.stop = t.lastUpdate(start)
	t.stopper = newStopper(t.Stop, t.DDP.Stop)
	if t.ddp, err = trainer.New(ctx, t.group, t.Model, t.Optimizer, t.config(start)); err != nil {
		return err
	}
	if !start.Resumed {
		return t.save(ctx)
	}
	return t.resume(ctx, start)
}

// config returns Run.DDP with its defaults, and with what the ranks must agree on.
func (t *training) config(start Start) trainer.Config {
	cfg := t.DDP
	cfg.Stop = t.stopper.either
	cfg.Seed = cmp.Or(cfg.Seed, t.Order.Seed)
	cfg.GlobalBatch = cmp.Or(cfg.GlobalBatch, t.Order.Global*max(1, cfg.Accumulate)/t.shape.Batches)
	cfg.Log = cmp.Or(cfg.Log, t.Log)
	found := "no checkpoint"
	if start.Resumed {
		cfg.KeepWeights = true // the checkpoint replaces them, so New needn't warn
		found = fmt.Sprintf("a checkpoint after update %d (evaluated: %t)", start.Updates, t.pending(start) == nothing)
	}
	cfg.MustMatch = append([]string{
		fmt.Sprintf("order %v with fingerprint %016x", t.Order.Order, t.Order.Fingerprint(0)),
		fmt.Sprintf("DropLast %t", t.DropLast),
		found,
	}, cfg.MustMatch...)
	// This comes after the program's own settings, which name a cause in its user's words.
	cfg.MustMatch = append(cfg.MustMatch, fmt.Sprintf("Run.Epochs and Run.MaxUpdates for %d updates", t.stop))
	if hasStreams(t.Data) { // saving gathers their bookmarks
		cfg.MustMatch = append(cfg.MustMatch, fmt.Sprintf("Run.Checkpoint is set: %t; Run.SaveEvery is %d", t.Checkpoint != "", t.SaveEvery))
	}
	return cfg
}

// pending returns what the run has to do at its checkpoint before it goes on.
func (t *training) pending(start Start) pendingWork {
	switch {
	case t.Test == nil && (start.pending == evaluation || start.pending == endIfTested):
		return nothing
	case start.pending == endIfTested:
		return epochEnd
	}
	return start.pending
}

// resume restores the checkpoint, and does what an earlier run has left undone there.
func (t *training) resume(ctx context.Context, start Start) error {
	if err := t.restore(ctx, start.Updates); err != nil {
		return fmt.Errorf("checkpoint %s: %w", t.Checkpoint, err)
	}
	t.note("resumed", "checkpoint", t.Checkpoint, "update", start.Updates, "epoch", t.at.Epoch, "step", t.at.Step)
	if start.Updates >= t.stop {
		t.note("the checkpoint is from the end of the run, so nothing is left to train; " +
			"use a separate checkpoint directory to start a new training stage")
	}
	t.result.Epoch.Epoch = max(0, t.at.Epoch-1)
	switch t.pending(start) {
	case nothing:
		return nil
	case evaluation:
		return t.evaluateEnd(ctx)
	}
	t.losses.add(savedLoss(t.newest))
	if start.Saved.Step > 0 {
		// The epoch has ended by a change. Record that, as after any last step.
		if err := t.save(ctx); err != nil {
			return err
		}
	}
	return t.endEpoch(ctx, t.at.Epoch-1)
}

// run makes the remaining steps, and the final evaluation.
func (t *training) run(ctx context.Context) error {
	if t.ddp.Steps() < t.stop {
		if err := t.runSteps(ctx); err != nil {
			return err
		}
	}
	if err := t.evaluateEnd(ctx); err != nil {
		return err
	}
	return t.ddp.Compare(ctx)
}

// runSteps trains until the run's last update.
func (t *training) runSteps(ctx context.Context) error {
	if data, ok := t.Data.(streamPipeline); ok {
		data.Seek(t.at.Epoch, t.at.Step)
	}
	batches := t.feed(t.plan(), t.Data, nil)(ctx, t.at.Epoch, t.at.Step, t.Epochs)
	asked := time.Now()
	for b, err := range t.steps(batches) {
		t.result.Wait += time.Since(asked)
		if err == nil {
			err = t.step(ctx, b)
		}
		t.result.Training += time.Since(asked)
		if err != nil {
			return fmt.Errorf("epoch %d, step %d: %w", b.Epoch, b.Index, err)
		}
		if err := t.afterStep(ctx, b.Epoch); err != nil {
			return err
		}
		if t.ddp.Steps() == t.stop {
			break
		}
		asked = time.Now()
	}
	return nil
}

// finalResult returns the result with the run's totals, however the run has ended.
func (t *training) finalResult() Result {
	result := t.result
	if t.ddp == nil {
		return result
	}
	result.Epochs, result.Updates, result.DDP = t.at.Epoch, t.ddp.Steps(), t.ddp.Stats()
	if t.at.Step > 0 && t.at.Step == t.perEpoch { // OnStep has ended the run at the last step of an epoch
		result.Epochs++
	}
	isBetweenEpochs := t.at.Step == 0 && result.Updates < t.stop
	wasReset := isBetweenEpochs && t.losses.n == 0 // result still has the loss of the epoch that has just ended
	if !wasReset {
		result.Loss = t.losses.mean()
	}
	return result
}

// step trains on a batch.
func (t *training) step(ctx context.Context, b *batch.Batch) (err error) {
	t.stopper.poll()
	before, skipped, loss := t.ddp.Steps(), t.ddp.Stats().Skipped, 0.0
	if len(b.Samples) > 0 {
		loss, err = t.ddp.Step(ctx, b)
	} else {
		loss, err = t.ddp.StepEmpty(ctx)
	}
	if err == nil && b.Index == t.perEpoch-1 && t.ddp.Pending() > 0 {
		loss, err = t.ddp.Flush(ctx)
	}
	if err != nil {
		return err
	}
	t.at = t.cursorAt(b.Epoch, b.Index+1)
	t.result.Rows += b.Rows()
	updated := t.ddp.Steps() > before
	if updated {
		if t.result.FirstStep.IsZero() {
			t.result.FirstStep = time.Now()
		}
		if stats := t.ddp.Stats(); stats.Skipped > skipped {
			t.note("update skipped", "reason", stats.Reason)
		}
		t.losses.add(loss)
	}
	if t.OnStep == nil {
		return nil
	}
	return t.OnStep(Step{b.Step, updated, loss})
}

// note logs a message that is the same on all ranks.
func (t *training) note(message string, args ...any) {
	if t.group.Rank() == 0 {
		t.Log.Info(message, args...)
	}
}

// afterStep saves a checkpoint if one is due, and ends the epoch after its last
// step. It saves first, so that nothing is lost if the evaluation fails.
func (t *training) afterStep(ctx context.Context, epoch int) error {
	ended := t.at.Step == t.perEpoch
	if ended {
		t.at = t.cursorAt(epoch+1, 0)
	}
	if t.ddp.Pending() > 0 { // the last step of an epoch leaves none
		return nil
	}
	updates := t.ddp.Steps()
	periodic := t.saving.Every > 0 && updates%t.saving.Every == 0
	if ended || periodic || updates == t.stop || t.ddp.Stopping() {
		if err := t.checkRows(ctx); err != nil {
			return err
		}
		if err := t.save(ctx); err != nil {
			return err
		}
	}
	if t.ddp.Stopping() {
		return t.stopEarly(ctx)
	}
	if !ended {
		return nil
	}
	return t.endEpoch(ctx, epoch)
}

// checkRows finds out whether any rank has had a row so far. At the last update, it
// fails if none has. All ranks call it.
func (t *training) checkRows(ctx context.Context) error {
	if t.hasRows {
		return nil
	}
	rows, err := trainer.Totals(ctx, t.group, float64(t.result.Rows))
	if err != nil {
		return err
	}
	t.hasRows = rows[0] > 0
	if !t.hasRows && t.ddp.Steps() == t.stop {
		return errors.New("loop: no rows were used for training: all samples in Run.Data were dropped while loading; check any filters")
	}
	return nil
}

// stopEarly ends a run that was told to stop.
func (t *training) stopEarly(ctx context.Context) (err error) {
	if t.saving.On {
		// Launchers end all ranks when the first one exits, but rank 0 must save.
		err = trainer.Barrier(ctx, t.group)
	} else {
		err = t.ddp.Compare(ctx) // as save does
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("loop: %w after update %d", ErrStopped, t.ddp.Steps())
}

// endEpoch evaluates the model, calls OnEpoch, and records both in the checkpoint.
func (t *training) endEpoch(ctx context.Context, epoch int) error {
	t.result.Epoch = Epoch{Epoch: epoch, Loss: t.losses.mean()}
	if t.Test != nil {
		if err := t.evaluate(ctx); err != nil {
			return err
		}
	}
	var callbackErr error
	if t.OnEpoch != nil {
		callbackErr = t.OnEpoch(t.result.Epoch)
	}
	if callbackErr == nil {
		if err := t.saveResult(); err != nil {
			return err
		}
	} else if err := t.saveMetric(); err != nil {
		return fmt.Errorf("%w (OnEpoch had ended the run: %v)", err, callbackErr)
	}
	if callbackErr != nil && !errors.Is(callbackErr, ErrStopped) {
		return callbackErr
	}
	if t.ddp.Steps() < t.stop {
		t.losses = mean{}
	}
	return t.agreeOnStop(ctx, callbackErr)
}

// agreeOnStop ends the run on all ranks if any rank wants to stop after this epoch. request is the ErrStopped from
// this rank's OnEpoch, or nil. No rank returns before rank 0 has recorded the epoch's metric.
func (t *training) agreeOnStop(ctx context.Context, request error) error {
	isInterrupted := t.stopper.isClosed() && t.ddp.Steps() < t.stop
	wantsToStop, err := trainer.Gather(ctx, t.group, request != nil || isInterrupted)
	if err != nil || !slices.Contains(wantsToStop, true) {
		return err
	}
	err = t.stopEarly(ctx)
	if request != nil && errors.Is(err, ErrStopped) {
		return request
	}
	return err
}

// mean is the mean of finite numbers, or NaN if there are none.
type mean struct {
	sum float64
	n   int
}

func finite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }

func (m *mean) add(x float64) {
	if finite(x) {
		m.sum, m.n = m.sum+x, m.n+1
	}
}

func (m *mean) mean() float64 { return m.sum / float64(m.n) }

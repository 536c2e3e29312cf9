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

// training holds one rank's state during a call to Run.Train.
type training struct {
	Run
	group          trainer.Group
	lengths        epochLengths
	shape          accumulation.Shape // how Run.Data splits steps for gradient accumulation
	ddp            *trainer.DDP[*batch.Batch]
	testBatches    pinned.Source
	classConflicts []*classConflict
	tablePrefix    string         // the fingerprint that precedes the order in checkpoints, if Run.Data is a shards.Table
	closers        []func() error // functions that close the device feeders and unlock the checkpoint directory
	stopSignal     stopSignal
	metricHistory  metricHistory
	saveSettings   saveSettings          // rank 0's checkpoint settings
	latest         checkpoint.Checkpoint // metadata of the latest checkpoint; kept current only on rank 0

	position       sampler.Cursor // position of the next step
	finalUpdate    int            // update count at which the run ends
	lastEvalUpdate int            // update count at the latest evaluation, or -1
	losses         runningMean    // mean loss of the current epoch
	hasRows        bool           // whether any rank is known to have trained on a row, including before a resume
	result         Result
}

// close releases the run's resources. If *err is nil, it is set to the first error encountered.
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
		if err := t.lockCheckpointDir(); err != nil {
			return err
		}
	}
	// Gather also acts as a barrier: rank 0 may still be saving the final checkpoint of an earlier run on this group.
	all, err := trainer.Gather(ctx, t.group, saveSettings{On: t.Checkpoint != "", Every: t.SaveEvery})
	if err != nil {
		return err
	}
	t.saveSettings = all[0]
	start, err := t.findStart()
	if err != nil {
		return err
	}
	if start.Resumed && !t.Resume {
		return fmt.Errorf("loop: directory %s already contains a checkpoint from update %d; "+
			"set Run.Resume to resume from it, or use a different directory", t.Checkpoint, start.Updates)
	}
	t.classConflicts = t.findClassConflicts()
	if t.saveSettings.On {
		t.tablePrefix = t.tableFiles(t.Data).Prefix()
	}
	t.position = start.At
	t.shape = accumulationShape(t.Data, start.At.Epoch)
	t.lengths = newEpochLengths(t.Data, t.Order, t.DropLast, start.At.Epoch)
	t.finalUpdate = t.totalUpdates(start)
	t.stopSignal = newStopSignal(t.Stop, t.DDP.Stop)
	if t.ddp, err = trainer.New(ctx, t.group, t.Model, t.Optimizer, t.ddpConfig(start)); err != nil {
		return err
	}
	if err := t.checkRanksHaveSameFiles(ctx, "Data", t.Data); err != nil {
		return err
	}
	if err := t.checkRanksHaveSameFiles(ctx, "Test", t.Test); err != nil {
		return err
	}
	if !start.Resumed {
		return t.save(ctx)
	}
	return t.resume(ctx, start)
}

// ddpConfig returns a copy of Run.DDP with defaults filled in, and with MustMatch extended by the loop settings that
// must be equal on all ranks.
func (t *training) ddpConfig(start Start) trainer.Config {
	cfg := t.DDP
	cfg.Stop = t.stopSignal.out
	cfg.Seed = cmp.Or(cfg.Seed, t.Order.Seed)
	cfg.GlobalBatch = cmp.Or(cfg.GlobalBatch, t.Order.Global*max(1, cfg.Accumulate)/t.shape.Batches)
	cfg.Log = cmp.Or(cfg.Log, t.Log)
	found := "no checkpoint"
	if start.Resumed {
		cfg.KeepWeights = true // the checkpoint overwrites the weights, so New need not warn about them
		found = fmt.Sprintf("a checkpoint after update %d (evaluated: %t)", start.Updates, t.workBeforeResume(start) == nothingPending)
	}
	cfg.MustMatch = append([]string{
		fmt.Sprintf("order %v with fingerprint %016x", t.Order.Order, t.Order.Fingerprint(0)),
		fmt.Sprintf("DropLast %t", t.DropLast),
		found,
	}, cfg.MustMatch...)
	// Compare the program's MustMatch entries first, because they describe a mismatch in terms that its user knows.
	cfg.MustMatch = append(cfg.MustMatch, fmt.Sprintf("Run.Epochs and Run.MaxUpdates for %d updates", t.finalUpdate))
	if hasStreams(t.Data) { // saving gathers the stream bookmarks of all ranks
		cfg.MustMatch = append(cfg.MustMatch, fmt.Sprintf("Run.Checkpoint is set: %t; Run.SaveEvery is %d", t.Checkpoint != "", t.SaveEvery))
	}
	return cfg
}

// workBeforeResume returns the unfinished work to do before training resumes from start, taking into account whether
// Run.Test is set.
func (t *training) workBeforeResume(start Start) pendingWork {
	switch {
	case t.Test == nil && (start.pending == pendingEvaluation || start.pending == pendingUnknown):
		return nothingPending
	case start.pending == pendingUnknown:
		return pendingEpochEnd
	}
	return start.pending
}

// resume restores the latest checkpoint, and completes any evaluation or OnEpoch call that the previous run did not
// finish.
func (t *training) resume(ctx context.Context, start Start) error {
	if err := t.restore(ctx, start.Updates); err != nil {
		return fmt.Errorf("checkpoint %s: %w", t.Checkpoint, err)
	}
	t.logInfo("resumed", "checkpoint", t.Checkpoint, "update", start.Updates, "epoch", t.position.Epoch, "step", t.position.Step)
	if start.Updates >= t.finalUpdate {
		t.logInfo("the checkpoint is from the end of the run, so nothing is left to train; " +
			"use a separate checkpoint directory to start a new training stage")
	}
	t.result.Epoch.Epoch = max(0, t.position.Epoch-1)
	switch t.workBeforeResume(start) {
	case nothingPending:
		return nil
	case pendingEvaluation:
		return t.runFinalEvaluation(ctx)
	}
	t.losses.add(savedLoss(t.latest))
	if start.Saved.Step > 0 {
		// The checkpoint was saved mid-epoch, but with the new settings no steps remain. Save an end-of-epoch
		// checkpoint.
		if err := t.save(ctx); err != nil {
			return err
		}
	}
	return t.endEpoch(ctx, t.position.Epoch-1)
}

// run executes the remaining training steps and the final evaluation, and verifies that all ranks end with the same
// parameters.
func (t *training) run(ctx context.Context) error {
	if err := t.runSteps(ctx); err != nil {
		return err
	}
	if err := t.runFinalEvaluation(ctx); err != nil {
		return err
	}
	return t.ddp.Compare(ctx)
}

// runSteps trains until the run's last update.
func (t *training) runSteps(ctx context.Context) error {
	if t.ddp.Steps() >= t.finalUpdate {
		t.result.Training = time.Nanosecond // programs divide by it to compute their speed
		return nil
	}
	if data, ok := seekerOf(t.Data); ok {
		data.Seek(t.position.Epoch, t.position.Step)
	}
	batches := t.newBatchSource(t.plan(), t.Data, t.newFetchFunc(t.Data, nil))(ctx, t.position.Epoch, t.position.Step, t.Epochs)
	waitStart := time.Now()
	for b, err := range t.fillMissingSteps(batches) {
		t.result.Wait += time.Since(waitStart)
		if err == nil {
			err = t.step(ctx, b)
		}
		t.result.Training += time.Since(waitStart)
		if err != nil {
			return fmt.Errorf("epoch %d, step %d: %w", b.Epoch, b.Index, err)
		}
		if err := t.afterStep(ctx, b.Epoch); err != nil {
			return err
		}
		if t.ddp.Steps() == t.finalUpdate {
			break
		}
		waitStart = time.Now()
	}
	return nil
}

// finalResult returns t.result with the run's totals filled in. It is also valid for a run that failed or stopped
// early.
func (t *training) finalResult() Result {
	result := t.result
	if t.ddp == nil {
		return result
	}
	result.Epochs, result.Updates, result.DDP = t.position.Epoch, t.ddp.Steps(), t.ddp.Stats()
	if t.position.Step > 0 && t.position.Step == t.lengths.of(t.position.Epoch) { // OnStep has ended the run at the last step of an epoch
		result.Epochs++
	}
	isBetweenEpochs := t.position.Step == 0 && result.Updates < t.finalUpdate
	wasReset := isBetweenEpochs && t.losses.n == 0 // result still has the loss of the epoch that has just ended
	if !wasReset {
		result.Loss = t.losses.mean()
	}
	return result
}

// step runs one training step on b, updates the run's position and statistics, and calls Run.OnStep.
func (t *training) step(ctx context.Context, b *batch.Batch) (err error) {
	t.stopSignal.poll()
	before, skipped, loss := t.ddp.Steps(), t.ddp.Stats().Skipped, 0.0
	if len(b.Samples) > 0 {
		loss, err = t.ddp.Step(ctx, b)
	} else {
		loss, err = t.ddp.StepEmpty(ctx)
	}
	if err == nil && b.Index == t.lengths.of(b.Epoch)-1 && t.ddp.Pending() > 0 {
		loss, err = t.ddp.Flush(ctx)
	}
	if err != nil {
		return err
	}
	t.moveTo(b.Epoch, b.Index+1)
	t.result.Rows += b.Rows()
	updated := t.ddp.Steps() > before
	if updated {
		if t.result.FirstStep.IsZero() {
			t.result.FirstStep = time.Now()
		}
		if stats := t.ddp.Stats(); stats.Skipped > skipped {
			t.logInfo("update skipped", "reason", stats.Reason)
		}
		t.losses.add(loss)
	}
	if t.OnStep == nil {
		return nil
	}
	return t.OnStep(Step{b.Step, updated, loss})
}

// logInfo logs a message on rank 0 only. Use it for messages that would be identical on all ranks.
func (t *training) logInfo(message string, args ...any) {
	if t.group.Rank() == 0 {
		t.Log.Info(message, args...)
	}
}

// afterStep saves a checkpoint if one is due, and ends the epoch after its last
// step. It saves first, so that nothing is lost if the evaluation fails.
func (t *training) afterStep(ctx context.Context, epoch int) error {
	ended := t.position.Step == t.lengths.of(epoch)
	if ended {
		t.moveTo(epoch+1, 0)
		if p, ok := seekerOf(t.Data); ok && t.lengths.of(epoch) != t.lengths.later {
			p.Seek(epoch+1, 0) // so that the pipeline's Steps includes the added files
		}
	}
	if t.ddp.Pending() > 0 { // still accumulating gradients, which is never the case at the end of an epoch
		return nil
	}
	updates := t.ddp.Steps()
	periodic := t.saveSettings.Every > 0 && updates%t.saveSettings.Every == 0
	isLastUpdate := updates == t.finalUpdate || t.ddp.Stopping()
	if ended || periodic || isLastUpdate {
		if err := t.checkRowsSeen(ctx); err != nil {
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

// checkRowsSeen sets t.hasRows if any rank has trained on at least one row. It returns an error if no rank has done
// so by the final update. All ranks must call it.
func (t *training) checkRowsSeen(ctx context.Context) error {
	if t.hasRows {
		return nil
	}
	rows, err := trainer.Totals(ctx, t.group, float64(t.result.Rows))
	if err != nil {
		return err
	}
	t.hasRows = rows[0] > 0
	if !t.hasRows && t.ddp.Steps() == t.finalUpdate {
		return errors.New("loop: no rows were used for training: all samples in Run.Data were dropped while loading; check any filters")
	}
	return nil
}

// stopEarly handles a stop request: it synchronizes the ranks, and returns an error that wraps ErrStopped.
func (t *training) stopEarly(ctx context.Context) (err error) {
	if t.saveSettings.On {
		// Wait for rank 0 to finish saving, because launchers kill all ranks as soon as one exits.
		err = trainer.Barrier(ctx, t.group)
	} else {
		err = t.ddp.Compare(ctx) // with checkpoints, save has already run this check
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
	if t.ddp.Steps() < t.finalUpdate {
		t.losses = runningMean{}
	}
	return t.agreeOnStop(ctx, callbackErr)
}

// agreeOnStop ends the run on all ranks if any rank wants to stop after this epoch. request is the ErrStopped from
// this rank's OnEpoch, or nil. No rank returns before rank 0 has recorded the epoch's metric.
func (t *training) agreeOnStop(ctx context.Context, request error) error {
	isInterrupted := t.stopSignal.isClosed() && t.ddp.Steps() < t.finalUpdate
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

// runningMean accumulates the mean of a series of numbers, ignoring NaN and infinite values. The mean of an empty
// series is NaN.
type runningMean struct {
	sum float64
	n   int
}

func isFinite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }

func (m *runningMean) add(x float64) {
	if isFinite(x) {
		m.sum, m.n = m.sum+x, m.n+1
	}
}

func (m *runningMean) mean() float64 { return m.sum / float64(m.n) }

// Package loop trains a model on many ranks. It runs epochs over shuffled data,
// evaluates the model, saves checkpoints and resumes from them.
//
// If you need another loop, write it with [trainer.DDP], as this package does.
package loop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"strconv"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/disk"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// Data is a set of samples, numbered from 0. A pipeline.Pipeline is one, and so is
// a shards.Table. To make one from a function that reads a single sample, use
// [batch.Collate].
//
// A pipeline brings its own order, batch size and prefetching, and fetches remote
// data ahead. Open it with the rank and size of the group, and without DropLast.
//
// Data has the same methods as pipeline.Data, so one type serves as both. Pass it
// to Run directly to keep the file formats out of the program. Pass it to
// pipeline.New first if you need a Transform, SkipBad or Stats.
type Data interface {
	Len() int
	// Read returns a batch with the samples of the step. Several goroutines call it
	// at once. It may leave out samples. Train sets the batch's Epoch and Index.
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
}

// Model is a model that can also be evaluated, such as an [nn.Classifier].
type Model interface {
	trainer.Model[*batch.Batch]
	// Evaluate adds the results for a batch to score. It doesn't change the model.
	// It adds the loss of each row to score.Loss, and a classifier counts the rows
	// in score.Classes. If the model counts no rows, Train does.
	//
	// Train keeps padding out of the score, so Evaluate needs no mask. In a loop of
	// your own, only the first b.Rows() rows count.
	Evaluate(ctx context.Context, b *batch.Batch, score *nn.Score) error
}

// Run describes a training run. Data, Epochs, Model and Optimizer are required,
// and Order.Global unless Data is a pipeline.
type Run struct {
	Data Data
	// Order says which samples make a step. Order.Global is the size of the global
	// batch. Without an Order.Order, the samples are shuffled. Leave out Rank and
	// World: they are those of the group, and other values are an error.
	//
	// If Data is a pipeline, Train uses its sampler, so Order is not needed. It is
	// an error if Order differs from that sampler.
	Order  sampler.Distributed
	Epochs int

	Model     Model
	Optimizer trainer.Optimizer
	// DDP configures the updates. If its Seed or GlobalBatch is 0, Train takes it
	// from Order. Its Stop works as Run.Stop does.
	DDP trainer.Config

	// Test is evaluated after each epoch and at the end of the run. Each sample
	// counts once, so a bad one that SkipBad covers is left out, and not replaced.
	// nil means no evaluation.
	Test Data
	// Best says which checkpoint is the best one. It needs Test. The zero Metric
	// means Accuracy, or Loss as long as the model has classified no row correctly,
	// as is the case for a regression.
	//
	// If a run resumes with another metric, it warns, keeps the former best
	// checkpoint, and compares only the new ones.
	Best Metric

	// Checkpoint is the directory for checkpoints; "" means none. A checkpoint is
	// saved after each epoch, and after every SaveEvery updates if SaveEvery is
	// above 0. The newest Keep checkpoints are kept, and the best one. 0 keeps
	// all. Train locks the directory against other runs until it returns.
	Checkpoint      string
	SaveEvery, Keep int
	// Resume continues from the newest checkpoint, if there is one. Without
	// Resume, it is an error if the directory has checkpoints.
	Resume bool
	// Options are stored in checkpoints, as a record of how the run was made.
	Options map[string]string

	// MaxUpdates ends the run early, after this many updates. Updates before a
	// resume count. 0 means no limit.
	MaxUpdates int
	// Stop ends the run early, for instance before a scheduler kills it. If it is
	// closed on any rank, all ranks save a checkpoint after the running update, and
	// Train returns ErrStopped.
	Stop <-chan struct{}
	// Device receives the batches through a pinned.Feeder. nil leaves them in host
	// memory. A GPU needs a model from package gpu; a pinned.Host works with those
	// of package nn.
	Device pinned.Device
	// Log receives the warnings of all ranks, and notes of rank 0, such as that the
	// run resumes. nil means slog.Default.
	Log *slog.Logger

	// OnStep, if not nil, is called on every rank after each step, and OnEpoch
	// after each epoch and its evaluation. An error ends the run.
	//
	// A resumed run calls OnEpoch for the epoch before its checkpoint only if that
	// call was not made, failed on rank 0, or was cut short by a kill.
	OnStep  func(Step) error
	OnEpoch func(Epoch) error
}

// Step describes a finished step.
type Step struct {
	batch.Step         // of this rank; it has no samples if only other ranks had some
	Updated    bool    // false if the gradients were only accumulated
	Loss       float64 // mean loss of the update, over all ranks; of this rank's batch without an update
}

// Epoch describes a finished epoch.
type Epoch struct {
	Epoch int
	Loss  float64  // mean over the updates; after a resume within the epoch, only over those since then
	Score nn.Score // of Test, over all ranks
}

// Result describes a finished run. Rows and times are those of this rank, since
// the last resume.
type Result struct {
	Epoch         // the last one
	Epochs    int // completed, including those before a resume
	Updates   int // likewise
	Rows      int // trained on
	Training  time.Duration
	Wait      time.Duration // part of Training that was spent waiting for data
	FirstStep time.Time     // end of the first update; zero if there was none
	DDP       trainer.Stats
}

// ErrStopped is the error of Train after [Run.Stop].
var ErrStopped = errors.New("the run was told to stop")

// Train trains to the end of the last epoch. Every rank of g calls it with an
// equal Run. Call it in [trainer.Run] or local.Spawn: they end the other ranks
// if one fails.
func (r Run) Train(ctx context.Context, g trainer.Group) (result Result, err error) {
	if err := r.prepare(g); err != nil {
		return result, err
	}
	t := &training{Run: r, group: g, perEpoch: r.Order.Steps(), tested: -1}
	defer t.close(&err)
	if err := t.begin(ctx); err != nil {
		return result, err
	}
	err = t.run(ctx)
	return t.result, err
}

// prepare sets defaults and checks the Run.
func (r *Run) prepare(g trainer.Group) error {
	if r.Data == nil || r.Model == nil || r.Optimizer == nil {
		return errors.New("loop: set Run.Data, Run.Model and Run.Optimizer")
	}
	if r.Epochs < 1 {
		return fmt.Errorf("loop: Run.Epochs is %d: set it to at least 1", r.Epochs)
	}
	if r.Log == nil {
		r.Log = slog.Default()
	}
	if err := r.checkBest(); err != nil {
		return err
	}
	if err := r.checkRanks(g); err != nil {
		return err
	}
	if err := r.adoptPipelines(g); err != nil {
		return err
	}
	if r.Order.Global == 0 {
		return errors.New("loop: Run.Order.Global is 0: set it to the size of the global batch")
	}
	if r.Order.Order == nil {
		r.Order.Order = sampler.Shuffled(r.Data.Len())
	}
	r.Order.Rank, r.Order.World = g.Rank(), g.Size()
	return r.Order.Validate()
}

// checkRanks compares Order with the group. A Rank or World of 0 was left out.
func (r *Run) checkRanks(g trainer.Group) error {
	rank := cmp.Or(r.Order.Rank, g.Rank())
	world := cmp.Or(r.Order.World, g.Size())
	switch {
	case rank == g.Rank() && world == g.Size():
	case r.Order.Rank == 0 && world == 1: // to a sampler, that is the same as leaving both out
		if g.Rank() == 0 {
			r.Log.Warn("Run.Order.World is 1, but the samples are split among all ranks: leave it out", "ranks", g.Size())
		}
	default:
		return fmt.Errorf("loop: Run.Order has Rank %d and World %d, but this is rank %d of %d: leave both out", r.Order.Rank, r.Order.World, g.Rank(), g.Size())
	}
	return nil
}

// training is a run in progress.
type training struct {
	Run
	group    trainer.Group
	perEpoch int // number of steps
	ddp      *trainer.DDP[*batch.Batch]
	tests    pinned.Source
	closers  []func() error // of the feeders and the checkpoint directory
	stopper  stopper
	ranking  ranking

	at     sampler.Cursor // after the last step
	stop   int            // number of updates at which the run ends
	tested int            // number of updates at the last evaluation
	losses mean           // of this epoch
	result Result
}

// close releases what the run holds.
func (t *training) close(err *error) {
	for _, close := range t.closers {
		if e := close(); *err == nil {
			*err = e
		}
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
	// Rank 0 may still have been saving the end of an earlier run of this group.
	if err := trainer.Barrier(ctx, t.group); err != nil {
		return err
	}
	start, err := t.findStart()
	if err != nil {
		return err
	}
	if start.Resumed && !t.Resume {
		return fmt.Errorf("loop: %s has a checkpoint after %d updates: set Run.Resume to continue, or use another directory", t.Checkpoint, start.Updates)
	}
	t.at, t.stop = start.At, start.TotalUpdates(t.Order, t.Epochs, t.DDP.Accumulate)
	if t.MaxUpdates > 0 {
		t.stop = min(t.stop, t.MaxUpdates)
	}
	cfg := t.DDP
	t.stopper = newStopper(t.Stop, cfg.Stop)
	cfg.Stop = t.stopper.either
	cfg.Seed = cmp.Or(cfg.Seed, t.Order.Seed)
	cfg.GlobalBatch = cmp.Or(cfg.GlobalBatch, t.Order.Global*max(1, cfg.Accumulate))
	unfinished := start.end == pending || start.end == unknown && t.Test != nil
	found := "no checkpoint"
	if start.Resumed {
		found = fmt.Sprintf("a checkpoint after update %d (evaluated: %t)", start.Updates, !unfinished)
	}
	cfg.MustMatch = append([]string{fmt.Sprintf("order %v with fingerprint %016x", t.Order.Order, t.Order.Fingerprint(0)), found}, cfg.MustMatch...)
	if data, ok := t.Data.(streams); ok && data.HasStreams() { // saving gathers their bookmarks
		cfg.MustMatch = append(cfg.MustMatch, fmt.Sprintf("Run.Checkpoint is set: %t; Run.SaveEvery is %d", t.Checkpoint != "", t.SaveEvery))
	}
	if t.ddp, err = trainer.New(ctx, t.group, t.Model, t.Optimizer, cfg); err != nil {
		return err
	}
	if !start.Resumed {
		return t.save(ctx, nil)
	}
	if err := t.restore(ctx, start.Updates); err != nil {
		return fmt.Errorf("checkpoint %s: %w", t.Checkpoint, err)
	}
	t.note("resumed", "checkpoint", t.Checkpoint, "update", start.Updates, "epoch", t.at.Epoch, "step", t.at.Step)
	t.result.Epoch.Epoch = max(0, t.at.Epoch-1)
	if !unfinished {
		return nil
	}
	loss, err := strconv.ParseFloat(start.loss, 64)
	if err == nil { // old checkpoints lack it
		t.losses.add(loss)
	}
	return t.endEpoch(ctx, t.at.Epoch-1)
}

// run makes the remaining steps.
func (t *training) run(ctx context.Context) error {
	begun, aside := time.Now(), time.Duration(0)
	if t.ddp.Steps() < t.stop {
		if data, ok := t.Data.(streams); ok {
			data.Seek(t.at.Epoch, t.at.Step)
		}
		batches := t.feed(t.Order.Batches(), t.Data, nil)(ctx, t.at.Epoch, t.at.Step, t.Epochs)
		asked := time.Now()
		for b, err := range t.steps(batches) {
			t.result.Wait += time.Since(asked)
			if err == nil {
				err = t.step(ctx, b)
			}
			if err != nil {
				return fmt.Errorf("epoch %d, step %d: %w", b.Epoch, b.Index, err)
			}
			paused := time.Now()
			if err := t.afterStep(ctx, b.Epoch); err != nil {
				return err
			}
			asked = time.Now()
			aside += asked.Sub(paused)
			if t.ddp.Steps() == t.stop {
				break
			}
		}
	}
	t.result.Training = time.Since(begun) - aside
	if t.Test != nil && t.tested != t.ddp.Steps() {
		if err := t.evaluate(ctx); err != nil {
			return err
		}
	}
	t.result.Loss, t.result.Epochs, t.result.Updates, t.result.DDP = t.losses.mean(), t.at.Epoch, t.ddp.Steps(), t.ddp.Stats()
	return nil
}

// steps yields a batch for each remaining step. If this rank has no samples in
// a step, the batch is empty: other ranks can have one sample more.
func (t *training) steps(batches iter.Seq2[*batch.Batch, error]) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		next := t.at.Epoch*t.perEpoch + t.at.Step
		empty := func() *batch.Batch {
			return &batch.Batch{Step: batch.Step{Epoch: next / t.perEpoch, Index: next % t.perEpoch}}
		}
		for b, err := range batches {
			if err != nil {
				yield(empty(), err)
				return
			}
			for ; next < b.Epoch*t.perEpoch+b.Index; next++ {
				if !yield(empty(), nil) {
					return
				}
			}
			if !yield(b, nil) {
				return
			}
			next++
		}
		for ; next < t.Epochs*t.perEpoch; next++ {
			if !yield(empty(), nil) {
				return
			}
		}
	}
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
	t.at = t.Order.Cursor(b.Epoch, b.Index+1)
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
	var notes map[string]string
	if ended {
		t.at = t.Order.Cursor(epoch+1, 0)
		notes = pendingNotes(t.losses.mean())
	}
	updates, stopping := t.ddp.Steps(), t.ddp.Stopping() && t.ddp.Pending() == 0
	if t.ddp.Pending() == 0 && (ended || stopping || updates == t.stop || t.SaveEvery > 0 && updates%t.SaveEvery == 0) {
		if err := t.save(ctx, notes); err != nil {
			return err
		}
	}
	if stopping {
		// Launchers end all ranks when the first one exits, but rank 0 must save.
		if err := trainer.Barrier(ctx, t.group); err != nil {
			return err
		}
		return fmt.Errorf("loop: %w, after update %d", ErrStopped, updates)
	}
	if !ended {
		return nil
	}
	return t.endEpoch(ctx, epoch)
}

// endEpoch evaluates the model, calls OnEpoch, and records both in the checkpoint.
func (t *training) endEpoch(ctx context.Context, epoch int) error {
	t.result.Epoch = Epoch{Epoch: epoch, Loss: t.losses.mean()}
	if t.Test != nil {
		if err := t.evaluate(ctx); err != nil {
			return err
		}
	}
	if t.OnEpoch != nil {
		if err := t.OnEpoch(t.result.Epoch); err != nil {
			return err
		}
	}
	if t.ddp.Steps() < t.stop {
		t.losses = mean{}
	}
	return t.saveEnd()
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

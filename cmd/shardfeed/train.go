package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// failpoint is called at named points of a run. Tests replace it to make a rank
// fail there.
var failpoint = func(name string) {}

// trainRank runs one rank, from joining the group to the summary.
func trainRank(ctx context.Context, o *trainOptions) (err error) {
	failpoint("rendezvous")
	world, err := rendezvous.FromURL(o.initMethod)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil && world.Size > 1 {
			err = fmt.Errorf("rank %d: %w", world.Rank, interrupted(ctx, err))
		}
	}()
	b, err := o.joinRanks(ctx, world)
	if err != nil {
		return err
	}
	defer cli.Closing(&err, b.close)
	return trainer.Run(b.group, func() error { return o.train(ctx, world, b) })
}

// train trains a model and prints the summary.
func (o *trainOptions) train(ctx context.Context, world rendezvous.World, b backend) (err error) {
	p := newPreemption(ctx)
	defer p.end()
	ctx = p.ctx
	if err := o.checkLabels(ctx, world); err != nil {
		return err
	}
	var alloc batch.Allocator
	if b.device != nil { // it copies batches from page-locked memory
		pool := pinned.NewPool(b.device, pinned.PoolConfig{})
		defer cli.Closing(&err, pool.Close)
		alloc = pool
	}
	train, test, err := o.openData(ctx, world.Rank, world.Size, alloc)
	if err != nil {
		return err
	}
	defer cli.Closing(&err, train.Close)
	defer cli.Closing(&err, test.Close)
	ctx, verified := verifyBeside(ctx, world, train, test)
	defer verified.stop()

	order := train.Sampler()
	begin, err := o.find(train)
	if err != nil {
		return err
	}
	updates := begin.TotalUpdates(order, o.epochs, o.accumulate)
	samples := samplesLog{dir: o.samplesLog, rank: world.Rank}
	defer cli.Closing(&err, samples.Close)
	if world.Rank == 0 && o.samplesLog != "" {
		if err := cutSamplesLogs(o.samplesLog, begin.Saved); err != nil {
			return err
		}
	}

	net, err := o.net(train, b.group)
	if err != nil {
		return err
	}
	report := newReporter(o, world.Rank, begin.Updates, updates)
	defer report.bar.Clear()
	failpoint("first step")
	if o.checkpoint != "" {
		p.save.Store(true)
	}
	result, err := loop.Run{
		Data: train, Epochs: o.epochs, Test: test, Device: b.device,
		Model: testedModel{b.model(net)}, Optimizer: o.newOptimizer(updates), DDP: o.ddp(b.chosen),
		Checkpoint: o.checkpoint, SaveEvery: o.checkpointEvery, Keep: o.keep, Resume: true, Options: o.savedOptions(), MaxUpdates: o.steps, Stop: p.stop,
		Log: logger(world),
		OnStep: func(s loop.Step) error {
			if s.Index == order.Steps()/2 {
				failpoint("mid-epoch")
			}
			if s.Index == order.Steps()-1 {
				failpoint("checkpoint")
			}
			if s.Updated {
				if err := report.step(s.Epoch, s.Index, s.Loss); err != nil {
					return err
				}
			}
			if err := samples.write(s.Step); err != nil {
				return err
			}
			if s.Index == order.Steps()-1 {
				return verified.wait()
			}
			return nil
		},
		OnEpoch: func(e loop.Epoch) error {
			if err := o.checkReplaced(ctx, b.group, train, test); err != nil {
				return err
			}
			return report.epoch(e.Epoch, e.Loss, e.Score)
		},
	}.Train(ctx, b.group)
	if errors.Is(err, loop.ErrStopped) {
		return fmt.Errorf("%w: %s has a checkpoint: go on with --resume", err, o.checkpoint)
	}
	if err != nil {
		return o.advise(ctx, err, b)
	}
	if err := o.checkReplaced(ctx, b.group, train, test); err != nil { // again, if the run has ended within an epoch
		return err
	}
	s, err := o.summary(ctx, result, b)
	if err != nil {
		return err
	}
	return report.summary(s)
}

// preemption ends the training with a checkpoint when a scheduler announces with a
// signal that it will end the job.
type preemption struct {
	ctx  context.Context // ends at other signals, and before save is set
	save atomic.Bool     // whether there is something to save
	stop chan struct{}   // closed when the training should stop
	end  func()
}

func newPreemption(ctx context.Context) *preemption {
	p := &preemption{stop: make(chan struct{})}
	inner, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	p.ctx = inner
	// The signal may come again, from a launcher. Then it must not kill the process.
	again := make(chan os.Signal, 1)
	signal.Notify(again, schedulerSignals...)
	remove := context.AfterFunc(ctx, func() {
		cause := context.Cause(ctx)
		if p.save.Load() && slices.ContainsFunc(schedulerSignals, func(s os.Signal) bool { return cause.Error() == s.String()+signalSuffix }) {
			close(p.stop)
			return
		}
		cancel(cause)
	})
	p.end = func() {
		remove()
		signal.Stop(again)
		cancel(nil)
	}
	return p
}

// logger returns the log of a rank.
func logger(world rendezvous.World) *slog.Logger {
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	if world.Size > 1 {
		log = log.With("rank", world.Rank, "world", world.Size)
	}
	return log
}

// testedModel adds a failpoint to a model.
type testedModel struct{ classifier }

func (m testedModel) Evaluate(ctx context.Context, b *batch.Batch, score *nn.Score) error {
	failpoint("evaluation")
	return m.classifier.Evaluate(ctx, b, score)
}

// advise adds advice to the error of a full GPU, and of a loss or gradient that
// isn't finite.
func (o *trainOptions) advise(ctx context.Context, err error, b backend) error {
	if outOfMemory(err) {
		return fmt.Errorf("%w: try a --global-batch below %d, with --accumulate for the same updates, or more GPUs", err, o.globalBatch)
	}
	if bad := new(trainer.NonFiniteError); !errors.As(err, &bad) {
		return err
	}
	if n, asked := b.overflowed(ctx); asked == nil && n > 0 {
		return fmt.Errorf("%w: %d gradients overflowed bfloat16: try --grad-dtype float32", err, n)
	}
	return fmt.Errorf("%w: try a lower --lr than %v, or --clip-norm", err, o.lr)
}

// summary sums up the results of all ranks.
func (o *trainOptions) summary(ctx context.Context, r loop.Result, b backend) (summary, error) {
	overflows, err := b.overflowed(ctx)
	if err != nil {
		return summary{}, err
	}
	wait := 0.0
	if r.Rows > 0 {
		wait = r.Wait.Seconds() / r.Training.Seconds()
	}
	world := float64(b.group.Size())
	totals, err := trainer.Totals(ctx, b.group, float64(r.Rows), r.Training.Seconds()/world, wait/world, r.DDP.Overlap()/world, float64(overflows))
	if err != nil {
		return summary{}, err
	}
	all := r.Score.All()
	s := summary{
		Accuracy: all.Accuracy(), Loss: number(r.Score.MeanLoss()), Samples: all.Rows, TrainLoss: number(r.Loss),
		World: b.group.Size(), Epochs: r.Epochs, Steps: r.Updates, Skipped: r.DDP.Skipped,
		Rate: totals[0] / totals[1], Wait: totals[2], Overlap: totals[3], Overflows: int(totals[4]),
		Seconds: time.Since(o.began).Seconds(), Device: b.name, Why: b.why, BLAS: b.blas,
	}
	for class := range o.classes {
		accuracy := math.NaN() // unknown without test rows
		if class < len(r.Score.Classes) && r.Score.Classes[class].Rows > 0 {
			accuracy = r.Score.Classes[class].Accuracy()
		}
		s.PerClass = append(s.PerClass, number(accuracy))
	}
	if !r.FirstStep.IsZero() {
		s.FirstStep = r.FirstStep.Sub(o.began).Seconds()
	}
	return s, nil
}

// summary is the last line of train --json.
type summary struct {
	Accuracy  float64  `json:"test_accuracy"`
	Loss      number   `json:"test_loss"`
	Samples   int      `json:"test_samples"`
	PerClass  []number `json:"per_class_accuracy"` // by label; null for a class without test rows
	TrainLoss number   `json:"loss"`               // mean over the last epoch's updates by this process; null if it made none
	World     int      `json:"world"`
	Epochs    int      `json:"epochs"`             // completed, including those before a resume
	Steps     int      `json:"steps"`              // updates, including those before a resume
	Skipped   int      `json:"skipped"`            // updates that this process skipped because of a value that wasn't finite
	Rate      float64  `json:"samples_per_second"` // of all ranks, without evaluation and checkpoints
	Wait      float64  `json:"loader_wait_share"`  // share of the training time spent waiting for data, mean over the ranks
	Overlap   float64  `json:"overlap"`            // share of the all-reduce time hidden by the backward pass, mean over the ranks
	Overflows int      `json:"gradient_overflows"` // gradients that --grad-dtype bfloat16 made infinite, on all ranks
	FirstStep float64  `json:"first_step_seconds"` // from the start of the command to the end of the first update
	Seconds   float64  `json:"seconds"`            // since the start of the command
	Device    string   `json:"device"`             // of rank 0
	Why       string   `json:"device_reason"`
	BLAS      string   `json:"blas"`
}

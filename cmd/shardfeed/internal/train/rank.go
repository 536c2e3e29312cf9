package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/device"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// runRank runs this process as one rank of the job: it joins the process group, trains the model, and reports the
// results.
func (o *options) runRank(ctx context.Context) (err error) {
	o.failpoint("rendezvous")
	world, err := rendezvous.FromURL(o.initMethod)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil && world.Size > 1 {
			err = fmt.Errorf("rank %d: %w", world.Rank, preferSignalError(ctx, err))
		}
	}()
	o.localRanks = world.LocalSize
	b, err := o.deviceConfig().Join(ctx, world)
	if err != nil {
		return err
	}
	defer cli.CaptureClose(&err, b.Close)
	b.Reason = cmp.Or(o.deviceReason, os.Getenv(deviceReasonEnv), b.Reason) // prefer the launcher's reason, since it chose first
	return trainer.Run(b.Group, func() error { return o.train(ctx, world, b) })
}

func (o *options) deviceConfig() device.Config {
	return device.Config{Device: o.device, Timeout: o.timeout, GradDtype: o.gradDtype, Precision: o.precision, BindCPUs: o.bindCPUs, Quiet: o.json}
}

// train trains a model and prints the summary.
func (o *options) train(ctx context.Context, world rendezvous.World, b device.Backend) (err error) {
	p := newPreemptionHandler(ctx)
	defer p.cleanup()
	ctx = p.ctx
	if err := o.checkLabels(ctx, world); err != nil {
		return err
	}
	var alloc batch.Allocator
	if b.Device != nil { // batches are copied to the GPU from pinned memory
		pool := pinned.NewPool(b.Device, pinned.PoolConfig{})
		defer cli.CaptureClose(&err, pool.Close)
		alloc = pool
	}
	train, test, err := o.openData(ctx, world.Rank, world.Size, alloc)
	if err != nil {
		return err
	}
	defer cli.CaptureClose(&err, train.Close)
	defer cli.CaptureClose(&err, test.Close)
	ctx, verifier := startVerification(ctx, world, train, test)
	defer verifier.stop()

	begin, err := o.findStart(train)
	if err != nil {
		return err
	}
	updates := begin.TotalUpdates(train.Sampler(), o.epochs, o.accumulate)
	samples := samplesLog{dir: o.samplesLog, rank: world.Rank}
	defer cli.CaptureClose(&err, samples.Close)
	if world.Rank == 0 && o.samplesLog != "" {
		if err := truncateSamplesLogs(o.samplesLog, begin.Saved); err != nil {
			return err
		}
	}

	net, err := o.buildNetwork(train, b.Group)
	if err != nil {
		return err
	}
	model := b.Classifier(net)
	notice, err := o.loadWeights(model, net)
	if err != nil {
		return err
	}
	if notice != "" && world.Rank == 0 {
		cli.Logf("%s", notice)
	}
	notes, err := o.checkpointNotes()
	if err != nil {
		return err
	}
	report := newReporter(o, world.Rank, begin.Updates, updates)
	defer report.bar.Clear()
	o.failpoint("first step")
	if o.checkpoint != "" {
		p.canSave.Store(true)
	}
	result, err := loop.Run{
		Data:       train,
		Test:       test,
		Epochs:     o.epochs,
		MaxUpdates: o.steps,
		Device:     b.Device,
		Model:      o.withFailpoint(model),
		Optimizer:  o.newOptimizer(updates),
		DDP:        o.ddpConfig(b.Choice),
		Checkpoint: o.checkpoint,
		SaveEvery:  o.checkpointEvery,
		Keep:       o.keep,
		Resume:     true, // findStart has checked --resume
		Options:    o.savedOptions(),
		Notes:      notes,
		Stop:       p.stop,
		Log:        newLogger(world),
		BeforeSave: samples.sync,
		OnStep: func(s loop.Step) error {
			if s.Index == train.Steps()/2 {
				o.failpoint("mid-epoch")
			}
			if s.Index == train.Steps()-1 {
				o.failpoint("checkpoint")
			}
			if s.Updated {
				if err := report.printStep(s.Epoch, s.Index, s.Loss); err != nil {
					return err
				}
			}
			if err := samples.write(s.Step); err != nil {
				return err
			}
			if s.Index == train.Steps()-1 {
				return verifier.wait()
			}
			return nil
		},
		OnEpoch: func(e loop.Epoch) error {
			if err := o.checkBadSampleLimit(ctx, b.Group, train, test); err != nil {
				return err
			}
			return report.printEpoch(e.Epoch, e.Loss, e.Score)
		},
	}.Train(ctx, b.Group)
	if errors.Is(err, loop.ErrStopped) {
		return fmt.Errorf("%w; add --resume to continue from the checkpoint in %s", err, o.checkpoint)
	}
	if err != nil {
		return o.addAdvice(ctx, err, b)
	}
	if err := o.checkBadSampleLimit(ctx, b.Group, train, test); err != nil { // in case training stopped mid-epoch
		return err
	}
	s, err := o.summarize(ctx, result, b)
	if err != nil {
		return err
	}
	return report.printSummary(s)
}

// newLogger returns a logger that writes to standard error. In a distributed job, each record includes the rank and
// world size.
func newLogger(world rendezvous.World) *slog.Logger {
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	if world.Size > 1 {
		log = log.With("rank", world.Rank, "world", world.Size)
	}
	return log
}

// withFailpoint returns model as a failpointModel, unless it runs on a GPU. A wrapper there would keep a DDP from
// agreeing on a step's collectives at once.
func (o *options) withFailpoint(model backend.Classifier) backend.Classifier {
	if _, onGPU := model.(*gpu.Classifier); onGPU {
		return model
	}
	return failpointModel{model, o.failpoint}
}

// failpointModel wraps a classifier so that tests can inject a fault during evaluation.
type failpointModel struct {
	backend.Classifier
	failpoint func(name string)
}

func (m failpointModel) Evaluate(ctx context.Context, b *batch.Batch, score *nn.Score) error {
	m.failpoint("evaluation")
	return m.Classifier.Evaluate(ctx, b, score)
}

// addAdvice adds a suggested fix to err if the GPU ran out of memory, or if a loss or gradient was NaN or infinite.
// Other errors are returned unchanged.
func (o *options) addAdvice(ctx context.Context, err error, b device.Backend) error {
	if device.IsOutOfMemory(err) {
		return fmt.Errorf("training ran out of GPU memory: %w; reduce --global-batch (currently %d), "+
			"and increase --accumulate by the same factor to keep the effective batch size", err, o.globalBatch)
	}
	if _, ok := errors.AsType[*trainer.NonFiniteError](err); !ok {
		return err
	}
	if n, countErr := b.Overflows(ctx); countErr == nil && n > 0 {
		return fmt.Errorf("training failed: %w (%d gradients overflowed bfloat16); try --grad-dtype float32", err, n)
	}
	return fmt.Errorf("training diverged: %w; try lowering --lr (currently %v) or setting --clip-norm", err, o.lr)
}

package loop

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// Data is a dataset whose samples are numbered from 0. Both pipeline.Pipeline and
// shards.Table implement it. To build one from a function that reads a single sample,
// use [batch.Collate].
//
// A pipeline has its own sampling order, batch size and prefetching, and downloads remote
// data ahead of time. Open it with the group's rank and world size.
//
// Data has the same methods as pipeline.Data, so one type serves as both. Pass it
// to Run directly to keep the file formats out of the program. Pass it to
// pipeline.New first if you need a Transform, SkipBad or Stats.
type Data interface {
	Len() int
	// Read returns a batch with the samples of the step. Several goroutines call it
	// concurrently. It may drop samples, as long as the run has at least one. Train sets the
	// batch's Epoch and Index.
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

// Run describes a training run. Data, Epochs, Model and Optimizer are required.
// Order.Global is also required, unless Data is a pipeline.
type Run struct {
	Data Data
	// Order assigns samples to steps. Order.Global is the global batch size. If
	// Order.Order is nil, the samples are shuffled. Omit Rank and World: Train takes
	// them from the group, and returns an error if they are set to different values.
	//
	// If Data is a pipeline, Train uses its sampler, so Order is not needed. It is
	// an error if Order differs from that sampler.
	Order sampler.Distributed
	// DropLast omits the last step of each epoch if it is short on any rank, as
	// DataLoader(drop_last=True) does. Padding counts as a sample here. Set it if
	// that step has too few rows for an nn.BatchNorm. It may change at a resume,
	// and never applies to Test.
	//
	// If Data is a pipeline, you can set its Config.DropLast instead. For a stream, you must.
	DropLast bool
	Epochs   int

	// Model is the model to train. By default, its Init method sets the weights. To start from
	// pretrained weights, call [trainer.Load] before Train. To keep the weights of an earlier
	// Train, as in a second stage of fine-tuning, set DDP.KeepWeights. A run that
	// resumes always has the weights of its checkpoint.
	//
	// Each rank needs a Model and an Optimizer of its own. Train fails if the ranks'
	// parameters differ before a checkpoint or at the end.
	Model     Model
	Optimizer trainer.Optimizer
	// DDP configures the updates. If its Seed or GlobalBatch is 0, Train takes it
	// from Order, and a nil Log from Run.Log. Its Stop works as Run.Stop does. If Data
	// is a pipeline, Accumulate is taken from its Config.Accumulation; a different value is an error.
	DDP trainer.Config

	// Test is evaluated after each epoch and at the end of the run. Each sample
	// counts once, so a bad sample that SkipBad skips is not replaced. If Test is nil,
	// there is no evaluation. An empty Test is an error. So is a Test whose classes are
	// numbered differently than those of Data, if the model evaluates with that column.
	Test Data
	// Best is the metric that selects the best checkpoint. It requires Test. The default
	// is Accuracy, or Loss as long as the model has not classified any row correctly,
	// as in a regression. Every evaluation is considered, including the last one of
	// a run that MaxUpdates ends within an epoch.
	//
	// If a run resumes with a different metric, it logs a warning, keeps the previous best
	// checkpoint, and compares only the new ones.
	Best Metric

	// Checkpoint is the directory for checkpoints; "" means none. A checkpoint is
	// saved after each epoch, at the end, and after every SaveEvery updates if
	// SaveEvery is above 0. The newest Keep checkpoints are kept, and the best one.
	// 0 keeps all. Rank 0 saves, and locks the directory against other runs until
	// Train returns.
	Checkpoint      string
	SaveEvery, Keep int
	// Resume continues from the newest checkpoint, if there is one. Without
	// Resume, it is an error if the directory has checkpoints.
	Resume bool
	// Options are stored in checkpoints, as a record of how the run was made.
	Options map[string]string
	// Notes are stored in the Notes of each checkpoint, where a program that loads the model can
	// read them. Use them for what that program needs, such as the class names. The keys
	// epoch_end, epoch_loss, evaluation and rows are reserved.
	Notes map[string]string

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
	// after each epoch and its evaluation. An error ends the run, but the evaluation
	// still counts for the best checkpoint. For early stopping, return [ErrStopped] from
	// OnEpoch on any rank. Train then returns it on all ranks, once rank 0 has recorded
	// the evaluation. With other errors, no rank waits for that.
	//
	// A resumed run calls OnEpoch for the epoch before its checkpoint only if that
	// call was not made, returned an error on rank 0, or was interrupted by a kill. It also
	// calls it for an epoch that has no step left after a change at the resume, such
	// as a shorter mixture or DropLast.
	OnStep  func(Step) error
	OnEpoch func(Epoch) error

	// BeforeSave, if not nil, is called on every rank before each checkpoint is saved. Use it to sync files that must
	// not be older than the checkpoint after a power cut, such as a log of the steps. An error ends the run.
	BeforeSave func() error
}

// Step describes a finished step.
type Step struct {
	batch.Step         // this rank's step; it has no samples if only other ranks had some
	Updated    bool    // false if the gradients were only accumulated
	Loss       float64 // mean loss of the update, over all ranks; of this rank's batch without an update
}

// Epoch describes a finished epoch.
type Epoch struct {
	Epoch int
	Loss  float64  // mean over the updates; after a resume within the epoch, only over those since then
	Score nn.Score // score on Run.Test, summed over all ranks
}

// Result describes a run, even one that ended with an error. Rows and times are those
// of this rank, since the last resume.
type Result struct {
	Epoch         // the last epoch
	Epochs    int // number of completed epochs, including those before a resume
	Updates   int // number of updates, including those before a resume
	Rows      int // number of rows trained on
	Training  time.Duration
	Wait      time.Duration // part of Training that was spent waiting for data
	FirstStep time.Time     // end of the first update; zero if there was none
	DDP       trainer.Stats
}

// ErrStopped is wrapped by the error that Train returns after [Run.Stop] is closed.
// [Run.OnEpoch] can return it to stop the run early.
var ErrStopped = errors.New("training was stopped on request")

// Train trains to the end of the last epoch. Every rank of g calls it with an
// equal Run. Call it in [trainer.Run] or local.Spawn: they end the other ranks
// if one fails.
func (r Run) Train(ctx context.Context, g trainer.Group) (result Result, err error) {
	if err := r.prepare(g); err != nil {
		return result, err
	}
	t := &training{Run: r, group: g, lastEvalUpdate: -1}
	defer t.close(&err)
	if err := t.begin(ctx); err != nil {
		return t.finalResult(), err
	}
	err = t.run(ctx)
	return t.finalResult(), err
}

// Updates returns the total number of updates in the run. Use it as the length of a learning
// rate schedule. Unlike a pipeline's Steps, it is the same on all ranks. It does not
// communicate, and can be called before Model and Optimizer are set.
//
// It takes DropLast, DDP.Accumulate and the checkpoint of a resume into account,
// and is at most MaxUpdates. If MaxUpdates only pauses a longer run, set that
// after this call.
func (r Run) Updates(g trainer.Group) (int, error) {
	if r.Data == nil {
		return 0, errors.New("loop: Run.Data must be set before calling Updates")
	}
	r.Log = slog.New(slog.DiscardHandler) // Train logs the same warnings
	if err := r.prepareData(g); err != nil {
		return 0, err
	}
	if !r.Resume {
		r.Checkpoint = ""
	}
	start, err := r.findStart()
	if err != nil {
		return 0, err
	}
	return r.totalUpdates(start), nil
}

// totalUpdates returns the update count at which the run ends, including any updates made before start.
func (r *Run) totalUpdates(start Start) int {
	last := start.TotalUpdates(r.Order, r.Epochs, r.DDP.Accumulate)
	if r.MaxUpdates > 0 {
		last = min(last, r.MaxUpdates)
	}
	return max(last, start.Updates)
}

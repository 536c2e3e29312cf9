package loop_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// points is a dataset of random 2D points, each labeled with its quadrant. Its value is the number of samples.
type points int

func (n points) Len() int { return int(n) }

func (n points) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var xy []float32
	var quadrants []uint8
	for _, i := range step.Samples {
		r := rand.New(rand.NewPCG(uint64(i), 0))
		x, y := r.Float32()-0.5, r.Float32()-0.5
		quadrant := uint8(0)
		if x > 0 {
			quadrant++
		}
		if y > 0 {
			quadrant += 2
		}
		xy, quadrants = append(xy, x, y), append(quadrants, quadrant)
	}
	return batch.From(step, batch.Values("image", xy, 2), batch.Values("label", quadrants))
}

// These sizes divide unevenly on purpose. The global batch cannot be split evenly among 3 ranks, and the last step of
// an epoch has a single sample.
const (
	samples       = 101
	global        = 10
	updatesPerRun = 3 * 11 // 3 epochs of 11 updates
)

// newRun returns a Run that trains a small classifier for three epochs.
func newRun() loop.Run {
	return loop.Run{
		Data: points(samples), Test: points(37), Epochs: 3,
		Order:     sampler.Distributed{Global: global, Seed: 5},
		Model:     &nn.Classifier{Net: nn.MLP(2, 16, 4)},
		Optimizer: &optim.SGD{LR: optim.Constant(0.5), Momentum: 0.9},
		Log:       slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
}

// trainOutcome holds the losses and the Result of a training run, as observed on rank 0.
type trainOutcome struct {
	losses []float64 // one loss per update
	loop.Result
}

// train runs the default training configuration from newRun on the given number of ranks. If change is not nil, each
// rank calls it first to modify its Run.
func train(ctx context.Context, ranks int, change func(rank int, r *loop.Run)) (o trainOutcome, err error) {
	err = local.Spawn(ctx, ranks, func(ctx context.Context, g *local.Group) error {
		r := newRun()
		if change != nil {
			change(g.Rank(), &r)
		}
		onStep := r.OnStep
		r.OnStep = func(s loop.Step) error {
			if g.Rank() == 0 && s.Updated {
				o.losses = append(o.losses, s.Loss)
			}
			if onStep != nil {
				return onStep(s)
			}
			return nil
		}
		result, err := r.Train(ctx, g)
		if g.Rank() == 0 {
			o.Result = result
		}
		return err
	}).Wait()
	return o, err
}

func mustTrain(t *testing.T, ranks int, change func(rank int, r *loop.Run)) trainOutcome {
	t.Helper()
	o, err := train(t.Context(), ranks, change)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// approxEqual reports whether a and b are elementwise equal within a relative tolerance of 1e-4.
func approxEqual(a, b []float64) bool {
	return slices.EqualFunc(a, b, func(a, b float64) bool { return math.Abs(a-b) <= 1e-4*math.Abs(b) })
}

// recordingModel is a classifier that records the indices of the samples it evaluates.
type recordingModel struct {
	*nn.Classifier
	mu      *sync.Mutex
	samples *[]int
}

func (m recordingModel) Evaluate(ctx context.Context, b *batch.Batch, score *nn.Score) error {
	m.mu.Lock()
	*m.samples = append(*m.samples, b.Samples[:b.Rows()]...)
	m.mu.Unlock()
	return m.Classifier.Evaluate(ctx, b, score)
}

// The losses do not depend on the number of ranks, and each test sample is evaluated exactly once per epoch.
func TestResultsAreIndependentOfWorldSize(t *testing.T) {
	for _, accumulate := range []int{1, 4} {
		var want trainOutcome
		for _, tail := range []sampler.Tail{sampler.Pad, sampler.Uneven} {
			for ranks := 1; ranks <= 3; ranks++ {
				var mu sync.Mutex
				var evaluated []int
				got := mustTrain(t, ranks, func(_ int, r *loop.Run) {
					r.Order.Tail, r.DDP.Accumulate = tail, accumulate
					r.Model = recordingModel{&nn.Classifier{Net: nn.MLP(2, 16, 4)}, &mu, &evaluated}
				})
				if want.losses == nil {
					want = got
				}
				updates := 3 * ((11 + accumulate - 1) / accumulate)
				if len(got.losses) != updates || got.Updates != updates || got.Epochs != 3 {
					t.Errorf("%v, %d ranks: %d losses, %d updates and %d epochs, want %d, %[5]d and 3", tail, ranks, len(got.losses), got.Updates, got.Epochs, updates)
				}
				if !approxEqual(got.losses, want.losses) {
					t.Errorf("%v, %d ranks: losses %v\nwant %v", tail, ranks, got.losses, want.losses)
				}
				if math.Abs(got.Score.Loss-want.Score.Loss) > 1e-3 || got.Score.All().Rows != 37 {
					t.Errorf("%v, %d ranks: score %+v, want %+v", tail, ranks, got.Score, want.Score)
				}
				slices.Sort(evaluated)
				for i, sample := range evaluated {
					if len(evaluated) != 3*37 || sample != i/3 {
						t.Fatalf("%v, %d ranks: evaluated %v, want each of 37 samples in each of 3 epochs", tail, ranks, evaluated)
					}
				}
			}
		}
	}
}

// A run that is canceled and then resumed produces the same losses as an uninterrupted run.
func TestResumeMatchesUninterruptedRun(t *testing.T) {
	want := mustTrain(t, 2, nil)
	if len(want.losses) != updatesPerRun {
		t.Fatalf("%d updates, want %d", len(want.losses), updatesPerRun)
	}
	for _, c := range []struct {
		name        string
		step, epoch int // the number of OnStep or OnEpoch calls before the run is canceled
		saved       int // updates in the newest checkpoint
	}{
		{"in the first epoch", 6, 0, 4},
		{"in the last epoch", 31, 0, 28},
		{"before the first checkpoint", 2, 0, 0},
		{"after an epoch", 0, 1, 11},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			checkpoints := func(_ int, r *loop.Run) { r.Checkpoint, r.SaveEvery, r.Keep, r.Resume = dir, 4, 2, true }
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			first, err := train(ctx, 2, func(rank int, r *loop.Run) {
				checkpoints(rank, r)
				steps, epochs := 0, 0
				r.OnStep = func(loop.Step) error {
					if steps++; steps == c.step {
						cancel()
					}
					return nil
				}
				r.OnEpoch = func(loop.Epoch) error {
					if epochs++; epochs == c.epoch {
						cancel()
					}
					return ctx.Err()
				}
			})
			if !errors.Is(err, context.Canceled) {
				t.Fatalf("canceled run: %v", err)
			}
			second := mustTrain(t, 2, checkpoints)
			if got := slices.Concat(first.losses[:c.saved], second.losses); !slices.Equal(got, want.losses) {
				t.Errorf("losses %v\nwant %v", got, want.losses)
			}
			if second.Updates != updatesPerRun || second.Score.Loss != want.Score.Loss {
				t.Errorf("%d updates and score %+v, want %d and %+v", second.Updates, second.Score, updatesPerRun, want.Score)
			}
		})
	}
}

// A run that ends at MaxUpdates and resumes with a different world size produces the same losses as an uninterrupted
// run.
func TestResumeWithDifferentWorldSize(t *testing.T) {
	want := mustTrain(t, 1, nil)
	dir := t.TempDir()
	var losses []float64
	for i, ranks := range []int{1, 3, 2} {
		o := mustTrain(t, ranks, func(_ int, r *loop.Run) {
			r.Checkpoint, r.Resume = dir, true
			r.MaxUpdates = []int{7, 20, 0}[i]
		})
		losses = append(losses, o.losses...)
	}
	if !approxEqual(losses, want.losses) {
		t.Errorf("losses %v\nwant %v", losses, want.losses)
	}
}

// Closing Run.Stop on one rank stops all ranks after the same update. The run can then resume from that update with a
// different world size.
func TestStopOnOneRankStopsAllRanks(t *testing.T) {
	want := mustTrain(t, 1, nil)
	for _, c := range []struct {
		name       string
		after      int // the number of updates before the run stops
		accumulate int
		evaluation bool
	}{{"mid-epoch", 4, 1, false}, {"at the end of an epoch", 11, 1, false}, {"at the end of the run", updatesPerRun, 1, false}, {"while steps are pending", 2, 4, false}, {"in the evaluation", 11, 1, true}} {
		t.Run(c.name, func(t *testing.T) {
			want := want
			accumulate := func(r *loop.Run) { r.DDP.Accumulate = c.accumulate }
			if c.accumulate > 1 {
				want = mustTrain(t, 1, func(_ int, r *loop.Run) { accumulate(r) })
			}
			dir, stop := t.TempDir(), make(chan struct{})
			first, err := train(t.Context(), 3, func(rank int, r *loop.Run) {
				accumulate(r)
				r.Checkpoint = dir
				if rank != 1 {
					return
				}
				r.Stop = stop
				if c.evaluation {
					r.Test = stopOnReadDataset{points(37), stop}
					return
				}
				updates := 0
				r.OnStep = func(s loop.Step) error {
					if s.Updated {
						updates++
					}
					// The next update is the last one.
					if s.Updated && updates == c.after-1 {
						close(stop)
					}
					return nil
				}
			})
			if !errors.Is(err, loop.ErrStopped) || !strings.Contains(err.Error(), fmt.Sprintf("after update %d", c.after)) || len(first.losses) != c.after {
				t.Fatalf("%v after %d updates, want %d", err, len(first.losses), c.after)
			}
			second := mustTrain(t, 2, func(_ int, r *loop.Run) {
				accumulate(r)
				r.Checkpoint, r.Resume = dir, true
			})
			if got := slices.Concat(first.losses, second.losses); !approxEqual(got, want.losses) || second.Score.All().Rows != want.Score.All().Rows {
				t.Errorf("losses %v\nwant %v", got, want.losses)
			}
		})
	}
}

// stopOnReadDataset is a dataset whose Read method closes the stop channel and then blocks until its context is
// canceled.
type stopOnReadDataset struct {
	points
	stop chan struct{}
}

func (d stopOnReadDataset) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	close(d.stop)
	<-ctx.Done()
	return nil, context.Cause(ctx)
}

// Setting Run.Device does not change the losses. Under the race detector, this test also catches missing
// synchronization between device copies and computation.
func TestTrainingWithDeviceProducesSameLosses(t *testing.T) {
	want := mustTrain(t, 2, nil)
	hosts := []*pinned.Host{pinned.NewHost(), pinned.NewHost()}
	got := mustTrain(t, 2, func(rank int, r *loop.Run) { r.Device = hosts[rank] })
	if !slices.Equal(got.losses, want.losses) || got.Score.Loss != want.Score.Loss {
		t.Errorf("losses %v and score %+v\nwant %v and %+v", got.losses, got.Score, want.losses, want.Score)
	}
	for _, h := range hosts {
		if err := h.Close(); err != nil { // Close reports leaked memory
			t.Error(err)
		}
	}
}

func TestTrainErrors(t *testing.T) {
	dir := t.TempDir()
	mustTrain(t, 1, func(_ int, r *loop.Run) { r.Checkpoint, r.Epochs = dir, 1 })
	full := errors.New("disk full")
	for _, c := range []struct {
		want   string
		change func(rank int, r *loop.Run)
	}{
		{"Run.Data, Run.Model and Run.Optimizer must all be set", func(_ int, r *loop.Run) { r.Model = nil }},
		{"invalid Run.Epochs 0", func(_ int, r *loop.Run) { r.Epochs = 0 }},
		{"Run.Order.Global is 0", func(_ int, r *loop.Run) { r.Order.Global = 0 }},
		// less than the world size
		{"global batch size 1 is smaller than world size 2", func(_ int, r *loop.Run) { r.Order.Global = 1 }},
		{"set Run.Resume to resume", func(_ int, r *loop.Run) { r.Checkpoint = dir }},
		{"Run.Checkpoint: cannot write to URL s3://b/run", func(_ int, r *loop.Run) { r.Checkpoint = "s3://b/run" }},
		{"seed changed from 5 to 6", func(_ int, r *loop.Run) { r.Checkpoint, r.Resume, r.Order.Seed = dir, true, 6 }},
		{"configuration mismatch between ranks: rank 1 has no checkpoint, but rank 0 has a checkpoint after update 11", func(rank int, r *loop.Run) {
			r.Checkpoint, r.Resume = []string{dir, ""}[rank], true
		}},
		{"epoch 0, step 3: disk full", func(rank int, r *loop.Run) {
			r.OnStep = func(s loop.Step) error {
				if rank == 1 && s.Index == 3 {
					return full
				}
				return nil
			}
		}},
		{"evaluation: ", func(_ int, r *loop.Run) { r.Test = floatLabelDataset{} }},
		{"is not finite at step", func(_ int, r *loop.Run) { r.Optimizer = &optim.SGD{LR: optim.Constant(1e30)} }},
	} {
		_, err := train(t.Context(), 2, c.change)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("error %v\nwant %s", err, c.want)
		}
	}
}

// floatLabelDataset is a dataset with float labels instead of class indices, so evaluating a classifier on it fails.
type floatLabelDataset struct{}

func (floatLabelDataset) Len() int { return 1 }

func (floatLabelDataset) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	return batch.From(step, batch.Values("image", make([]float32, 2*len(step.Samples)), 2), batch.Values("label", make([]float32, len(step.Samples))))
}

// TotalUpdates returns the number of updates in the whole run, regardless of the checkpoint that the run resumes
// from.
func TestTotalUpdates(t *testing.T) {
	dir := t.TempDir()
	r := newRun()
	r.Order.Order = sampler.Shuffled(samples)
	for _, most := range []int{0, 2, 4, 0} {
		start, err := loop.FindStart(dir, r.Order)
		if err != nil {
			t.Fatal(err)
		}
		if got := start.TotalUpdates(r.Order, 3, 4); got != 9 {
			t.Errorf("%d updates after a start at %d, want 9", got, start.Updates)
		}
		if most > 0 {
			mustTrain(t, 1, func(_ int, r *loop.Run) {
				r.Checkpoint, r.Resume, r.MaxUpdates, r.DDP = dir, true, most, trainer.Config{Accumulate: 4}
			})
		}
	}
}

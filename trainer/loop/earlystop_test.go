package loop_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// rampDataset is a dataset of 12 rows whose target is the input plus 100.
type rampDataset struct{}

func (rampDataset) Len() int { return 12 }

func (rampDataset) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var targets []float32
	for _, sample := range step.Samples {
		targets = append(targets, float32(sample+100))
	}
	return batch.From(step, batch.Values("input", step.Samples, 1), batch.Values("target", targets, 1))
}

// newImprovingRun returns a Run whose validation loss decreases in every epoch. It makes 3 updates per epoch and
// saves checkpoints in dir.
func newImprovingRun(dir string) loop.Run {
	return loop.Run{Data: rampDataset{}, Test: rampDataset{}, Order: sampler.Distributed{Global: 4}, Epochs: 4,
		Model: &nn.Regressor{Net: nn.MLP(1, 1)}, Optimizer: &optim.SGD{LR: optim.Constant(1e-4)},
		Checkpoint: dir, Keep: 1, Resume: true}
}

func TestEarlyStoppingKeepsTheLastEvaluation(t *testing.T) {
	errGoodEnough := errors.New("good enough")
	for name, c := range map[string]struct {
		ranks         int
		stoppingRanks []int
		returned      error // the error that OnEpoch returns; if nil, OnEpoch closes Run.Stop instead
		want          error
		resumedEpochs []int // the epochs passed to OnEpoch after resuming
	}{
		"custom error":       {1, []int{0}, errGoodEnough, errGoodEnough, []int{1, 2, 3}},
		"ErrStopped":         {2, []int{0, 1}, loop.ErrStopped, loop.ErrStopped, []int{1, 2, 3}},
		"ErrStopped on one":  {2, []int{0}, loop.ErrStopped, loop.ErrStopped, []int{1, 2, 3}},
		"Stop closed on one": {2, []int{1}, nil, loop.ErrStopped, []int{2, 3}},
	} {
		dir := t.TempDir()
		err := local.Spawn(t.Context(), c.ranks, func(ctx context.Context, g *local.Group) error {
			run, stop := newImprovingRun(dir), make(chan struct{})
			var last loop.Epoch
			run.Stop = stop
			run.OnEpoch = func(e loop.Epoch) error {
				last = e
				if e.Epoch != 1 || !slices.Contains(c.stoppingRanks, g.Rank()) {
					return nil
				}
				if c.returned == nil {
					close(stop)
				}
				return c.returned
			}
			result, err := run.Train(ctx, g)
			counts := [...]int{result.Epochs, result.Updates, result.DDP.Updates}
			if !errors.Is(err, c.want) || counts != [...]int{2, 6, 6} {
				t.Errorf("%s: got %+v and %v, want 2 epochs, 6 updates and %v", name, result, err, c.want)
			}
			if result.Training <= 0 || result.Loss != last.Loss {
				t.Errorf("%s: got %+v, want a training time and the loss %v", name, result, last.Loss)
			}
			if best, err := checkpoint.Peek(dir, checkpoint.Best, nil); err != nil || best.Step != 6 {
				t.Errorf("%s: the best checkpoint is from update %d (%v), want 6", name, best.Step, err)
			}

			var epochs []int
			run = newImprovingRun(dir)
			run.OnEpoch = func(e loop.Epoch) error { epochs = append(epochs, e.Epoch); return nil }
			_, err = run.Train(ctx, g)
			if !slices.Equal(epochs, c.resumedEpochs) {
				t.Errorf("%s: the resumed run ended the epochs %v, want %v", name, epochs, c.resumedEpochs)
			}
			return err
		}).Wait()
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestResultIsCompleteAfterOnStepFails(t *testing.T) {
	for updates := 1; updates <= 4; updates++ {
		var result loop.Result
		err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) (err error) {
			run := newImprovingRun("")
			run.Resume = false
			run.OnStep = func(s loop.Step) error {
				if 3*s.Epoch+s.Index+1 == updates {
					return errors.ErrUnsupported
				}
				return nil
			}
			result, err = run.Train(ctx, g)
			return err
		}).Wait()
		hasCounts := result.Updates == updates && result.Epochs == updates/3
		hasMeasurements := result.Training > 0 && result.Loss > 0
		if !errors.Is(err, errors.ErrUnsupported) || !hasCounts || !hasMeasurements {
			t.Errorf("after %d updates: got %+v and %v", updates, result, err)
		}
	}
}

func TestStopAfterTheLastEpochIsNotAnInterruption(t *testing.T) {
	err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
		run, stop := newImprovingRun(t.TempDir()), make(chan struct{})
		run.Epochs, run.Stop = 1, stop
		run.OnEpoch = func(loop.Epoch) error { close(stop); return nil }
		_, err := run.Train(ctx, g)
		return err
	}).Wait()
	if err != nil {
		t.Error(err)
	}
}

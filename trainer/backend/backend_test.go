package backend_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

var singleRankWorld = rendezvous.World{Size: 1, LocalSize: 1}

// signDataset is a dataset of the numbers -1 and 1, labeled 0 and 1 respectively.
type signDataset struct{}

func (signDataset) Len() int { return 4 }

func (signDataset) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var numbers []float32
	var labels []int64
	for _, sample := range step.Samples {
		numbers = append(numbers, float32(sample%2*2-1))
		labels = append(labels, int64(sample%2))
	}
	return batch.From(step, batch.Values("image", numbers, 1), batch.Values("label", labels))
}

// A Backend can train a model with loop.Run and then predict with it, both on the default device (or the simulated
// GPU) and on the CPU. Multiple ranks are tested in examples/chain.
func TestTrainAndPredict(t *testing.T) {
	for _, cfg := range []backend.Config{{GPU: cudasim.Present()}, {CPU: true}} {
		ctx := t.Context()
		b, err := cfg.Join(ctx, singleRankWorld)
		if err != nil {
			t.Fatal(err)
		}
		if cfg.CPU && b.Name != "cpu" {
			t.Errorf("Config.CPU gave the device %s", b.Name)
		}
		model := b.Classifier(nn.MLP(1, 2))
		err = trainer.Run(b.Group, func() error {
			_, err := loop.Run{
				Data: signDataset{}, Order: sampler.Distributed{Global: 2}, Epochs: 10,
				Device: b.Device, Model: model, Optimizer: &optim.SGD{LR: optim.Constant(1)},
			}.Train(ctx, b.Group)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}

		plan := sampler.Distributed{Order: sampler.Sequential(4), Global: 3}.Batches()
		feeder := pinned.NewFeeder(loader.New(plan, signDataset{}.Read, loader.Config{}).Epochs, b.Device, pinned.FeederConfig{})
		var classes []int
		for next, err := range feeder.Epoch(ctx, 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			if classes, err = model.Predict(ctx, next, classes); err != nil {
				t.Fatal(err)
			}
		}
		if want := []int{0, 1, 0, 1}; !slices.Equal(classes, want) {
			t.Errorf("on %s, the classes are %v, want %v", b.Name, classes, want)
		}
		if err := errors.Join(feeder.Close(), b.Close(), b.Close()); err != nil {
			t.Errorf("on %s: %v", b.Name, err)
		}
		if _, err := b.Device.Alloc(1); err == nil {
			t.Errorf("on %s, the device is open after Close", b.Name)
		}
	}
}

func TestBFloat16RequiresGPU(t *testing.T) {
	_, err := backend.Config{CPU: true, BFloat16: true}.Join(t.Context(), singleRankWorld)
	if err == nil || !strings.Contains(err.Error(), "BFloat16 requires a GPU") {
		t.Errorf("Join = %v, want an error that BFloat16 requires a GPU", err)
	}
}

// If RANK is set but WORLD_SIZE is not, Join must fail rather than silently train as a single rank.
func TestJoinRejectsIncompleteEnvironment(t *testing.T) {
	t.Setenv("RANK", "1")
	if _, err := backend.Join(t.Context()); err == nil || !strings.Contains(err.Error(), "WORLD_SIZE") {
		t.Errorf("Join = %v, want an error that mentions WORLD_SIZE", err)
	}
}

// A classifier with loaded weights can predict without a call to trainer.New. Predict returns an error for a sample
// whose output is NaN.
func TestPredictWithLoadedWeights(t *testing.T) {
	ctx := t.Context()
	b, err := backend.Config{GPU: cudasim.Present()}.Join(ctx, singleRankWorld)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	model := b.Classifier([]nn.Layer{&nn.Linear{Name: "fc", In: 1, Out: 2}})
	weights := []trainer.Tensor{
		{Name: "fc.weight", Shape: []int{2, 1}, Data: []float32{-1, 1}},
		{Name: "fc.bias", Shape: []int{2}, Data: []float32{0, 0.5}},
	}
	if err := trainer.Load(model, weights); err != nil {
		t.Fatal(err)
	}
	numbers := []float32{-2, 3, 1, float32(math.NaN())}
	read := func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		return batch.From(step, batch.Values("image", numbers[step.Samples[0]:][:2], 1))
	}
	plan := batch.Plan{Samples: sampler.Distributed{Order: sampler.Sequential(4)}.Epoch, Size: 2}
	pool := pinned.NewPool(b.Device, pinned.PoolConfig{})
	defer pool.Close()
	feeder := pinned.NewFeeder(loader.New(plan, func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		rows, err := read(ctx, step)
		if err != nil {
			return nil, err
		}
		return rows.Move(pool)
	}, loader.Config{}).Epochs, b.Device, pinned.FeederConfig{})
	defer feeder.Close()
	var classes []int
	var logits []float32
	var failed error
	for rows, err := range feeder.Epoch(ctx, 0, 0) {
		if err == nil {
			logits, err = model.Logits(ctx, rows, logits)
		}
		if err != nil {
			t.Fatal(err)
		}
		classes, failed = model.Predict(ctx, rows, classes)
	}
	if !slices.Equal(classes, []int{0, 1}) || !slices.Equal(logits[:4], []float32{2, -1.5, -3, 3.5}) {
		t.Errorf("the classes are %v, and the logits %v", classes, logits)
	}
	if failed == nil || !strings.Contains(failed.Error(), "sample 3 is NaN") {
		t.Errorf("Predict = %v, want an error that sample 3 is NaN", failed)
	}
}

package trainer_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// trainAndCaptureLog trains a model on each rank for one epoch of 48 samples, and returns the log output and any
// error. Unless sharded is true, all ranks read the same samples.
func trainAndCaptureLog[B any](t *testing.T, ranks, batchSize int, sharded bool, model func() trainer.Model[B], read func(rank int, s batch.Step) (B, error)) string {
	t.Helper()
	var logged bytes.Buffer
	cfg := trainer.Config{Log: slog.New(slog.NewTextHandler(&logged, nil))}
	err := local.Spawn(t.Context(), ranks, func(ctx context.Context, g *local.Group) error {
		ddp, err := trainer.New(ctx, g, model(), new(optim.SGD), cfg)
		if err != nil {
			return err
		}
		share := sampler.Distributed{Order: sampler.Torch(48)}
		if sharded {
			share.Rank, share.World = g.Rank(), g.Size()
		}
		for step := range (batch.Plan{Samples: share.Epoch, Size: batchSize}).Epoch(0, 0) {
			b, err := read(g.Rank(), step)
			if err != nil {
				return err
			}
			if _, err := ddp.Step(ctx, b); err != nil {
				return err
			}
		}
		return nil
	}).Wait()
	if err != nil {
		logged.WriteString("error: " + err.Error())
	}
	return logged.String()
}

func TestRanksThatReadSameSamples(t *testing.T) {
	model := func() trainer.Model[*batch.Batch] { return &nn.Classifier{Net: nn.MLP(3, 4, 2)} }
	for _, c := range []struct {
		name                               string
		ranks, size, warnings              int
		sharded, augmented, ownData, fails bool
	}{
		{name: "no World", ranks: 2, size: 8, fails: true},
		{name: "single rows", ranks: 3, size: 1, fails: true},
		{name: "one update", ranks: 2, size: 48, fails: true},
		{name: "augmented", ranks: 2, size: 8, augmented: true, warnings: 1},
		{name: "sharded", ranks: 3, size: 8, sharded: true},
		{name: "own data", ranks: 2, size: 16, ownData: true},
		{name: "alone", ranks: 1, size: 8},
	} {
		logged := trainAndCaptureLog(t, c.ranks, c.size, c.sharded, model, func(rank int, s batch.Step) (*batch.Batch, error) {
			stored := batch.Step{}
			for _, sample := range s.Samples {
				if c.ownData {
					sample += 48 * rank
				}
				stored.Samples = append(stored.Samples, sample)
			}
			b, err := clusterDataset(0).Read(t.Context(), stored)
			if err != nil {
				return nil, err
			}
			b.Step = s
			if c.augmented {
				batch.View[float32](b.Column("image"))[0] += float32(rank)
			}
			return b, nil
		})
		if n := strings.Count(logged, "the same sample indices"); n != c.warnings {
			t.Errorf("%s: %d warnings, want %d: %s", c.name, n, c.warnings, logged)
		}
		if strings.Contains(logged, "error: ") != c.fails || strings.Contains(logged, "identical batches") != c.fails {
			t.Errorf("%s: want an error about identical batches: %t; got %s", c.name, c.fails, logged)
		}
	}
}

// customBatch is a user-defined batch type.
type customBatch struct{ batch.Step }

// customBatchModel adapts linearModel to accept a customBatch.
type customBatchModel struct{ *linearModel }

func (m customBatchModel) Step(ctx context.Context, _ customBatch, scale float64, ready func(int)) (float64, error) {
	return m.linearModel.Step(ctx, pointBatch{x: make([][3]float32, 1), y: []float32{1}}, scale, ready)
}

func TestDuplicateSampleWarningWithCustomBatchType(t *testing.T) {
	model := func() trainer.Model[customBatch] { return customBatchModel{newLinearModel()} }
	read := func(_ int, s batch.Step) (customBatch, error) { return customBatch{s}, nil }
	for _, sharded := range []bool{false, true} {
		if logged := trainAndCaptureLog(t, 2, 4, sharded, model, read); strings.Contains(logged, "the same sample indices") == sharded || strings.Contains(logged, "error: ") {
			t.Errorf("sharded %v: the log is %q", sharded, logged)
		}
	}
}

func TestSaveWarnsAboutPendingAccumulationSteps(t *testing.T) {
	err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		var logged bytes.Buffer
		cfg := trainer.Config{Accumulate: 2, Log: slog.New(slog.NewTextHandler(&logged, nil))}
		ddp, err := trainer.New(ctx, g, newLinearModel(), new(optim.SGD), cfg)
		if err != nil {
			return err
		}
		for step, want := range []int{0, 1, 1, 2} {
			if _, err := ddp.Save(); err != nil {
				return err
			}
			if n := strings.Count(logged.String(), "pending gradients"); n != want {
				t.Errorf("rank %d after %d steps: %d warnings, want %d", g.Rank(), step, n, want)
			}
			if _, err := ddp.Step(ctx, pointBatch{x: make([][3]float32, 1), y: []float32{1}}); err != nil {
				return err
			}
		}
		return nil
	}).Wait()
	if err != nil {
		t.Fatal(err)
	}
}

package loop_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

func TestRunAndDDPStopChannelsBothStopTraining(t *testing.T) {
	never := make(chan struct{})
	for name, set := range map[string]func(r *loop.Run, stop <-chan struct{}){
		"DDP":        func(r *loop.Run, stop <-chan struct{}) { r.DDP.Stop = stop },
		"the same":   func(r *loop.Run, stop <-chan struct{}) { r.Stop, r.DDP.Stop = stop, stop },
		"DDP of two": func(r *loop.Run, stop <-chan struct{}) { r.Stop, r.DDP.Stop = never, stop },
		"Run of two": func(r *loop.Run, stop <-chan struct{}) { r.Stop, r.DDP.Stop = stop, never },
	} {
		got, err := train(t.Context(), 1, func(_ int, r *loop.Run) { set(r, stopAfter(r, 4)) })
		if !errors.Is(err, loop.ErrStopped) || len(got.losses) != 4 {
			t.Errorf("%s: %v after %d updates, want a stop after 4", name, err, len(got.losses))
		}
		_, err = train(t.Context(), 1, func(_ int, r *loop.Run) {
			stop := make(chan struct{})
			r.Test = stopOnReadDataset{points(37), stop}
			set(r, stop)
		})
		if !errors.Is(err, loop.ErrStopped) {
			t.Errorf("%s, in the evaluation: %v", name, err)
		}
	}
}

// spyModel wraps a model and records the seed passed to Init and the scale passed to Step.
type spyModel struct {
	loop.Model
	seed  uint64
	scale float64
}

func (m *spyModel) Init(seed uint64) error {
	m.seed = seed
	return m.Model.Init(seed)
}

func (m *spyModel) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(int)) (float64, error) {
	m.scale = scale
	return m.Model.Step(ctx, b, scale, ready)
}

func TestDDPSeedAndGlobalBatchOverrideDefaults(t *testing.T) {
	for _, c := range []struct {
		seed, wantSeed uint64
		global         int
		wantScale      float64
	}{{0, 5, 0, 1}, {9, 9, 40, 0.25}} {
		m := &spyModel{Model: newRun().Model}
		mustTrain(t, 1, func(_ int, r *loop.Run) {
			r.Model, r.MaxUpdates = m, 1
			r.DDP.Seed, r.DDP.GlobalBatch = c.seed, c.global
		})
		if m.seed != c.wantSeed || m.scale != c.wantScale {
			t.Errorf("%+v: seed %d and scale %v", c, m.seed, m.scale)
		}
	}
}

func TestCompatibleSamplerRankAndWorldSizeAreAccepted(t *testing.T) {
	want := mustTrain(t, 2, nil)
	for _, c := range []struct{ rank1, world, warnings int }{{1, 2, 0}, {0, 2, 0}, {1, 0, 0}, {0, 1, 1}} {
		var log strings.Builder
		logger := newWarningLogger(&log)
		got := mustTrain(t, 2, func(rank int, r *loop.Run) {
			r.Order.Rank, r.Order.World, r.Log = rank*c.rank1, c.world, logger
		})
		if !slices.Equal(got.losses, want.losses) || strings.Count(log.String(), "\n") != c.warnings {
			t.Errorf("%+v: warnings %q, losses %v, want %v", c, log.String(), got.losses, want.losses)
		}
	}
}

func TestConflictingRunFieldsAreRejected(t *testing.T) {
	pipe := func(r *loop.Run) { r.Data = newPipeline(t, r.Data, pipeline.Config{GlobalBatch: global, Seed: 5}) }
	for want, change := range map[string]func(*loop.Run){
		"Rank 0 and World 4, but this is rank 0 of 1": func(r *loop.Run) { r.Order.World = 4 },
		"Rank 1 and World 0, but this is rank 0 of 1": func(r *loop.Run) { r.Order.Rank = 1; pipe(r) },
		"Run.Order does not match":                    func(r *loop.Run) { r.Order.Data = "other"; pipe(r) },
		"Run.Best is incomplete":                      func(r *loop.Run) { r.Best.Name = "f1" },
		"set Run.Test":                                func(r *loop.Run) { r.Best, r.Test = loop.Loss, nil },
	} {
		_, err := train(t.Context(), 1, func(_ int, r *loop.Run) { change(r) })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

package compat

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strconv"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// Training that resumes from an earlier release's checkpoint reads the same rows and computes the same losses as that
// release did. Matching losses show that the weights and the optimizer state were restored.
func TestResumeFromOldCheckpoint(t *testing.T) {
	forReleasesSince(t, first, testResumeFromOldCheckpoint)
}

func testResumeFromOldCheckpoint(t *testing.T, r release) {
	table, err := shards.Open(r.path("shards"), shards.Options{Columns: []string{"image", "label"}})
	check(t, err)
	defer table.Close()
	train := func(dir string, updates int) (steps, losses []string) {
		check(t, local.Spawn(t.Context(), 2, func(ctx context.Context, group *local.Group) error {
			_, err := loop.Run{
				Data:       table,
				Order:      sampler.Distributed{Global: 4, Seed: 7},
				Epochs:     3,
				MaxUpdates: updates,
				Model:      &nn.Classifier{Net: nn.MLP(4, 8, 3)},
				Optimizer:  &optim.AdamW{LR: optim.Constant(0.05)},
				Checkpoint: dir,
				Keep:       1,
				Resume:     true,
				Log:        slog.New(slog.DiscardHandler),
				OnStep: func(s loop.Step) error {
					if group.Rank() == 1 {
						steps = append(steps, fmt.Sprintf("epoch %d, step %d: %v", s.Epoch, s.Index, s.Samples))
						losses = append(losses, fmt.Sprintf("%.6f", s.Loss))
					}
					return nil
				},
			}.Train(ctx, group)
			return err
		}).Wait())
		return steps, losses
	}
	if r.isRecording() {
		train(r.path("checkpoint"), 8)
	}
	steps, losses := train(r.copyFixtureDir(t, "checkpoint"), 0)
	r.checkFixture(t, "checkpoint-rows.txt", steps)
	r.checkLosses(t, "checkpoint-losses.txt", losses)
}

// checkLosses compares got with the losses in the named fixture. It allows small differences, because rounding
// depends on the CPU.
func (r release) checkLosses(t *testing.T, name string, got []string) {
	t.Helper()
	want := r.fixtureLines(t, name, got)
	if !slices.EqualFunc(got, want, func(a, b string) bool {
		x, errA := strconv.ParseFloat(a, 64)
		y, errB := strconv.ParseFloat(b, 64)
		return errA == nil && errB == nil && math.Abs(x-y) < 1e-4
	}) {
		t.Errorf("%s:\n     now: %s\nreleased: %s", name, got, want)
	}
}

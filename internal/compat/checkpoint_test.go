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

// checkpointRun returns the run whose checkpoint each release has saved, with dir as its checkpoint directory.
func (r release) checkpointRun(t *testing.T, dir string) loop.Run {
	table, err := shards.Open(r.path("shards"), shards.Options{Columns: []string{"image", "label"}})
	check(t, err)
	t.Cleanup(func() { table.Close() })
	return loop.Run{
		Data:       table,
		Order:      sampler.Distributed{Global: 4, Seed: 7},
		Epochs:     3,
		Model:      &nn.Classifier{Net: nn.MLP(4, 8, 3)},
		Optimizer:  &optim.AdamW{LR: optim.Constant(0.05)},
		Checkpoint: dir,
		Keep:       1,
		Resume:     true,
		Log:        slog.New(slog.DiscardHandler),
	}
}

func testResumeFromOldCheckpoint(t *testing.T, r release) {
	train := func(dir string, updates int) (steps, losses []string) {
		runs := []loop.Run{r.checkpointRun(t, dir), r.checkpointRun(t, dir)}
		runs[0].MaxUpdates, runs[1].MaxUpdates = updates, updates
		runs[1].OnStep = func(s loop.Step) error {
			steps = append(steps, fmt.Sprintf("epoch %d, step %d: %v", s.Epoch, s.Index, s.Samples))
			losses = append(losses, fmt.Sprintf("%.6f", s.Loss))
			return nil
		}
		check(t, local.Spawn(t.Context(), len(runs), func(ctx context.Context, group *local.Group) error {
			_, err := runs[group.Rank()].Train(ctx, group)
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

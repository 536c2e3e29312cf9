package loop_test

import (
	"context"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

// filterSteps returns a dataset that yields an empty batch for every step for which keep returns false.
func filterSteps(keep func(batch.Step) bool) loop.Data {
	return readFunc(func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		if !keep(step) {
			step = batch.Step{}
		}
		return points(samples).Read(ctx, step)
	})
}

func rejectAllSteps(batch.Step) bool { return false }

func TestTrainRejectsEmptyDataAndInconsistentSettings(t *testing.T) {
	files := writePointShards(t, 27)
	stream := func(rank, length int, dropLast bool) loop.Data {
		return mustOpen(t, pipeline.Stream(files, pipeline.Streaming{Length: length}), pipeline.Config{GlobalBatch: global, Seed: 5, DropLast: dropLast, Rank: rank, World: 2})
	}
	for _, c := range []struct {
		want   string
		change func(rank int, r *loop.Run)
	}{
		{"Run.Data has no samples", func(_ int, r *loop.Run) { r.Data = points(0) }},
		{"the sampler selects none of the", func(_ int, r *loop.Run) { r.Order.Order = sampler.Sequential(0) }},
		{"sampler.Drop discards all", func(_ int, r *loop.Run) { r.Data, r.Order.Tail = points(1), sampler.Drop }},
		{"DropLast discards all 7 samples", func(_ int, r *loop.Run) { r.Data, r.DropLast = points(7), true }},
		{"DropLast discards all 9 samples", func(rank int, r *loop.Run) { r.Data = stream(rank, 9, true) }},
		{"no rows were used for training", func(_ int, r *loop.Run) { r.Data = filterSteps(rejectAllSteps) }},
		{"Run.Test has no samples", func(_ int, r *loop.Run) { r.Test = points(0) }},
		{"no rows to evaluate", func(_ int, r *loop.Run) { r.Test = filterSteps(rejectAllSteps) }},
		{"Run.Test drops its last batch", func(rank int, r *loop.Run) { r.Test = stream(rank, 27, true) }},
		{"set the pipeline's Config.DropLast", func(rank int, r *loop.Run) { r.Data, r.DropLast = stream(rank, 27, false), true }},
		{"rank 1 has DropLast true, but rank 0 has DropLast false", func(rank int, r *loop.Run) { r.DropLast = rank == 1 }},
		{"rank 1 has DropLast true, but rank 0 has DropLast false", func(rank int, r *loop.Run) {
			r.Data = newPipeline(t, r.Data, pipeline.Config{GlobalBatch: global, Seed: 5, Tail: sampler.Uneven, DropLast: rank == 1, Rank: rank, World: 2})
		}},
		{"rank 1 has Run.Epochs and Run.MaxUpdates for 5 updates", func(rank int, r *loop.Run) { r.MaxUpdates = 5 * rank }},
	} {
		_, err := train(t.Context(), 2, c.change)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("error %v\nwant %s", err, c.want)
		}
	}
}

// A resumed run fails with a "no rows" error only if no rows were used for training either before or after the
// checkpoint.
func TestEmptyTrainingDataIsDetectedAcrossResume(t *testing.T) {
	for name, c := range map[string]struct {
		data  loop.Data
		fails bool
	}{
		"no rows":    {filterSteps(rejectAllSteps), true},
		"first step": {filterSteps(func(s batch.Step) bool { return s.Epoch == 0 && s.Index == 0 }), false},
		"last step":  {filterSteps(func(s batch.Step) bool { return s.Epoch == 2 && s.Index == 10 }), false},
	} {
		dir := t.TempDir()
		resume := func(_ int, r *loop.Run) { r.Data, r.Checkpoint, r.Resume = c.data, dir, true }
		_, _ = train(t.Context(), 2, func(rank int, r *loop.Run) {
			resume(rank, r)
			r.Stop = stopAfter(r, 4)
		})
		for range 2 {
			_, err := train(t.Context(), 2, resume)
			if (err != nil) != c.fails || c.fails && !strings.Contains(err.Error(), "no rows") {
				t.Errorf("%s: error %v", name, err)
			}
		}
	}
}

package loop_test

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

// A run that resumes with a different world size and number of gradient accumulation steps, but the same global batch
// size, produces the same losses as an uninterrupted run. This includes the partial batch at the end of each epoch.
func TestResumeWithDifferentGradientAccumulation(t *testing.T) {
	path := writePointShards(t, samples)
	for name, data := range map[string]pipeline.Dataset{
		"files":  pipeline.Files(path, pipeline.Config{}.Options),
		"stream": pipeline.Stream(path, pipeline.Streaming{Length: 41}),
	} {
		run := func(ranks, size, accumulation, updates int, dir string) []float64 {
			return mustTrain(t, ranks, func(rank int, r *loop.Run) {
				cfg := pipeline.Config{BatchSize: size, Accumulation: accumulation, Rank: rank, World: ranks}
				cfg.Warn = func(string) {}
				p, err := data.Open(t.Context(), cfg)
				if err != nil {
					t.Error(err)
					return
				}
				t.Cleanup(func() { p.Close() })
				r.Data, r.Order = p, sampler.Distributed{}
				r.Epochs, r.Checkpoint, r.Resume, r.MaxUpdates = 3, dir, true, updates
			}).losses
		}
		want, dir := run(1, 12, 1, 0, ""), t.TempDir()
		got := slices.Concat(run(2, 2, 3, 2, dir), run(3, 2, 2, 4, dir), run(1, 12, 1, 5, dir), run(1, 2, 6, 0, dir))
		if !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) < 1e-3 }) {
			t.Errorf("%s: the losses are %v, want %v", name, got, want)
		}
	}
}

func TestConflictingAccumulationSettingsAreRejected(t *testing.T) {
	_, err := train(t.Context(), 1, func(_ int, r *loop.Run) {
		r.Data, r.Order = newPipeline(t, r.Data, pipeline.Config{BatchSize: 2, Accumulation: 3}), sampler.Distributed{}
		r.DDP.Accumulate = 2
	})
	if err == nil || !strings.Contains(err.Error(), "omit DDP.Accumulate") {
		t.Errorf("Train returned %v, want an error that says to omit DDP.Accumulate", err)
	}
}

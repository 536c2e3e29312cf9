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

// A checkpoint stores the stream positions of all ranks, so a run can resume with a different world size without
// replaying the stream. The test also checks that an infinite stream is rejected as Run.Test.
func TestStreamResumesWithDifferentWorldSize(t *testing.T) {
	data := writePointShards(t, samples)
	open := func(rank, ranks int) *pipeline.Pipeline {
		cfg := pipeline.Config{GlobalBatch: 6, Rank: rank, World: ranks}
		cfg.Warn = func(message string) { t.Errorf("unexpected warning: %s", message) }
		p, err := pipeline.Stream(data, pipeline.Streaming{}).Open(t.Context(), cfg)
		if err != nil {
			t.Error(err)
			return nil
		}
		t.Cleanup(func() { p.Close() })
		return p
	}
	run := func(ranks, updates int, dir string) []float64 {
		return mustTrain(t, ranks, func(rank int, r *loop.Run) {
			r.Data, r.Order = open(rank, ranks), sampler.Distributed{}
			r.Checkpoint, r.Resume, r.MaxUpdates = dir, true, updates
		}).losses
	}
	near := func(a, b float64) bool { return math.Abs(a-b) < 1e-3 }
	want, dir := run(2, 28, ""), t.TempDir()
	if got := append(run(2, 24, dir), run(3, 28, dir)...); !slices.EqualFunc(got, want, near) || len(got) != 28 {
		t.Errorf("losses with a resume on 3 ranks = %v, want the 28 losses %v", got, want)
	}
	_, err := train(t.Context(), 1, func(_ int, r *loop.Run) { r.Test = open(0, 1) })
	if err == nil || !strings.Contains(err.Error(), "endless stream") {
		t.Errorf("training with an endless Run.Test returned error %v, want one containing %q", err, "endless stream")
	}
}

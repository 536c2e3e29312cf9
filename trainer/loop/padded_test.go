package loop_test

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

// If padding completes the last batch of an epoch, DropLast keeps that batch, even when the run resumes immediately
// before it.
func TestDropLastKeepsPaddedBatchAfterResume(t *testing.T) {
	files := pipeline.Files(writePointShards(t, 29), shards.Options{})
	mixture := pipeline.MixNamed([]pipeline.Source{{Name: "a", Data: files, Weight: 1}, {Name: "b", Data: files, Weight: 1}}, 29)
	for name, c := range map[string]struct {
		data  pipeline.Dataset
		order string
	}{"files": {files, ""}, "lanes": {files, pipeline.StreamingAuto}, "mixture": {mixture, ""}} {
		run := func(updates int, dir string) []float64 {
			return mustTrain(t, 2, func(rank int, r *loop.Run) {
				r.Data = mustOpen(t, c.data, pipeline.Config{Order: c.order, GlobalBatch: global, Seed: 5, DropLast: true, Rank: rank, World: 2})
				r.Checkpoint, r.Resume, r.MaxUpdates = dir, true, updates
			}).losses
		}
		want, dir := run(0, ""), t.TempDir()
		if got := append(run(2, dir), run(0, dir)...); len(want) != 9 || !slices.Equal(got, want) {
			t.Errorf("%s: losses %v\nwant 9: %v", name, got, want)
		}
	}
}

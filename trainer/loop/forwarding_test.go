package loop_test

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

// forwardedMethods has only public methods of a Pipeline. A struct that embeds it hides the Pipeline itself.
type forwardedMethods interface {
	loop.Data
	loop.Resumer
	Plan() loader.Plan
	Steps() int
	Prefetch() loader.Config
}

// A type that forwards a Pipeline's methods, without embedding it, trains and resumes like that Pipeline. In
// particular, its gradient accumulation applies, and a stream resumes without being replayed.
func TestTypeThatForwardsToPipeline(t *testing.T) {
	path := writePointShards(t, samples)
	for name, data := range map[string]pipeline.Dataset{
		"files":  pipeline.Files(path, shards.Options{}),
		"stream": pipeline.Stream(path, pipeline.Streaming{Length: 41}),
	} {
		run := func(forwards bool, updates int, dir string) []float64 {
			return mustTrain(t, 2, func(rank int, r *loop.Run) {
				cfg := pipeline.Config{GlobalBatch: 8, Accumulation: 2, DropLast: true, Rank: rank, World: 2}
				cfg.Warn = func(message string) { t.Errorf("%s: unexpected warning: %s", name, message) }
				p, err := data.Open(t.Context(), cfg)
				if err != nil {
					t.Error(err)
					return
				}
				t.Cleanup(func() { p.Close() })
				r.Data, r.Order = p, sampler.Distributed{}
				if forwards {
					r.Data = struct{ forwardedMethods }{p}
				}
				r.Epochs, r.Checkpoint, r.Resume, r.MaxUpdates = 2, dir, true, updates
			}).losses
		}
		want, dir := run(false, 0, ""), t.TempDir()
		if got := slices.Concat(run(true, 3, dir), run(true, 0, dir)); len(got) <= 3 || !slices.Equal(got, want) {
			t.Errorf("%s: the losses are %v, want %v", name, got, want)
		}
	}
}

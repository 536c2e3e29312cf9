package loop_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

func newPipeline(t *testing.T, data loop.Data, cfg pipeline.Config) *pipeline.Pipeline {
	p, err := pipeline.New(data, cfg)
	if err != nil {
		t.Error(err)
	}
	return p
}

// Training on a Pipeline produces the same losses and score as training directly on its dataset, with or without
// Run.Device. Padding rows in the test pipeline are excluded from the score.
func TestTrainingOnPipelineMatchesPlainDataset(t *testing.T) {
	const ranks = 3
	want, err := train(t.Context(), ranks, nil)
	if err != nil {
		t.Fatal(err)
	}
	got, err := train(t.Context(), ranks, func(rank int, r *loop.Run) {
		data := newPipeline(t, r.Data, pipeline.Config{GlobalBatch: global, Seed: 5, Rank: rank, World: ranks})
		r.Data, r.Order = data, sampler.Distributed{}
		r.Test = newPipeline(t, r.Test, pipeline.Config{BatchSize: 4, Rank: rank, World: ranks})
		if rank == 1 {
			device := pinned.NewHost()
			t.Cleanup(func() { device.Close() })
			r.Order, r.Device = data.Sampler(), device
		}
	})
	if err != nil || !slices.Equal(got.losses, want.losses) || got.Score.All() != want.Score.All() {
		t.Errorf("error %v, losses %v and score %v, want %v and %v", err, got.losses, got.Score.All(), want.losses, want.Score.All())
	}
}

func TestMisconfiguredPipelineIsRejected(t *testing.T) {
	for want, cfg := range map[string]pipeline.Config{
		"rank 0 of 2, but this is rank 0 of 1": {GlobalBatch: global, Seed: 5, World: 2},
		"Run.Test drops its last batch":        {GlobalBatch: global, Seed: 5, DropLast: true},
		"Run.Order does not match":             {GlobalBatch: global, Seed: 6},
		"Run.Test drops samples":               {GlobalBatch: global, Seed: 5, Tail: sampler.Drop},
	} {
		_, err := train(t.Context(), 1, func(_ int, r *loop.Run) { r.Data, r.Test = newPipeline(t, r.Data, cfg), newPipeline(t, r.Test, cfg) })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// A resumed run keeps the checkpoint's number of lanes (shard sequences that are read in parallel), even if the
// default for the new world size differs. Its losses therefore match an uninterrupted run.
func TestResumeKeepsLanes(t *testing.T) {
	data := writePointShards(t, samples)
	run := func(ranks, updates int, dir string) []float64 {
		return mustTrain(t, ranks, func(rank int, r *loop.Run) {
			cfg := pipeline.Config{Order: pipeline.StreamingAuto, GlobalBatch: global, Rank: rank, World: ranks}
			cfg.Warn = func(string) {}
			p, err := pipeline.Open(t.Context(), data, cfg)
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { p.Close() })
			r.Data, r.Order = p, sampler.Distributed{}
			r.Checkpoint, r.Resume, r.MaxUpdates = dir, true, updates
		}).losses
	}
	near := func(a, b float64) bool { return math.Abs(a-b) < 1e-5 }
	want, dir := run(2, 6, ""), t.TempDir()
	if slices.EqualFunc(run(3, 6, ""), want, near) {
		t.Error("3 ranks choose the same lanes")
	}
	if got := append(run(2, 2, dir), run(3, 6, dir)...); !slices.EqualFunc(got, want, near) {
		t.Errorf("the losses are %v, want %v", got, want)
	}
}

func TestEvaluationWithSkipBadCountsOnlyGoodSamples(t *testing.T) {
	const ranks = 2
	isBad := func(sample int) bool { return sample < 8 || sample == 11 } // the whole first step is bad
	want := newRun().Test.Len() - 9
	got := mustTrain(t, ranks, func(rank int, r *loop.Run) {
		cfg := pipeline.Config{BatchSize: 4, Order: "sequential", Rank: rank, World: ranks}
		cfg.SkipBad = 9
		cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
			if k := slices.IndexFunc(b.Samples, isBad); k >= 0 {
				return nil, &batch.SampleError{Sample: b.Samples[k], Err: errors.New("damaged")}
			}
			return b, nil
		}
		r.Test = newPipeline(t, r.Test, cfg)
	})
	if rows := got.Score.All().Rows; rows != want {
		t.Errorf("the score has %d rows, and %d are good", rows, want)
	}
}

// datasetWithClasses wraps a dataset and adds class names for its "label" column.
type datasetWithClasses struct {
	loop.Data
	names []string
}

func (n datasetWithClasses) Classes() map[string][]string {
	return map[string][]string{"label": n.names}
}

var _ interface{ Classes() map[string][]string } = (*pipeline.Pipeline)(nil)

func TestFailsIfTrainAndTestClassIndicesDiffer(t *testing.T) {
	for want, names := range [][]string{{"ants", "bees", "cats", "dogs"}, {"bees", "ants", "cats", "dogs"}} {
		var logged bytes.Buffer
		_, err := train(t.Context(), 1, func(_ int, r *loop.Run) {
			r.Data = datasetWithClasses{r.Data, []string{"ants", "bees", "cats", "dogs"}}
			r.Test = datasetWithClasses{r.Test, names}
			r.Log = slog.New(slog.NewTextHandler(&logged, nil))
		})
		if got := strings.Count(logged.String(), "class=bees Data=1 Test=0"); (err != nil) != (want > 0) || got != want {
			t.Errorf("testing on %v gives the error %v and the log %q", names, err, &logged)
		}
	}
}

package pipeline_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline"
)

// The engine's tests cover the behavior. These check that the public methods pass on their arguments and results.

func mustOpen(t *testing.T, d pipeline.Dataset, cfg pipeline.Config) *pipeline.Pipeline {
	t.Helper()
	data, err := d.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { data.Close() })
	return data
}

// readIDs returns the column "id" of the first epoch.
func readIDs(t *testing.T, data *pipeline.Pipeline) (ids []int64) {
	t.Helper()
	for b, err := range data.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, batch.View[int64](b.Column("id"))...)
	}
	return ids
}

func TestSplitShardsKeepsGroupsWhole(t *testing.T) {
	some, rest := pipeline.Own("episodes", numbers(6)).SplitShards(0.5, 1, []int{3, 3})
	cfg := pipeline.Config{Order: "sequential"}
	sides := [][]int64{readIDs(t, mustOpen(t, some, cfg)), readIDs(t, mustOpen(t, rest, cfg))}
	slices.SortFunc(sides, slices.Compare)
	if want := [][]int64{{0, 1, 2}, {3, 4, 5}}; !slices.EqualFunc(sides, want, slices.Equal) {
		t.Errorf("the sides are %v, want %v", sides, want)
	}
}

func TestBottleneckKnowsAboutStreams(t *testing.T) {
	stats := mustOpen(t, pipeline.Stream(writeLabels(t), pipeline.Streaming{}), pipeline.Config{}).Stats()
	stats.Steps, stats.Download = 1000, time.Hour
	stats.Pace = loader.Pace{Workers: 1, Recent: time.Second, Wait: 1, Shortfall: 1}
	// A stream does not need a cache that fits the dataset.
	if stage, advice := stats.Bottleneck(); stage != "download" || strings.Contains(advice, "SHARDFEED_CACHE_SIZE") {
		t.Errorf("got the stage %q and the advice %q, want download and no advice about the cache", stage, advice)
	}
}

func TestBadSampleIsCountedAndReplaced(t *testing.T) {
	const bad = 2
	cfg := pipeline.Config{Order: "sequential"}
	cfg.SkipBad, cfg.Skipped = 1, func(error) {}
	cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		if slices.Contains(b.Samples, bad) {
			return nil, &batch.SampleError{Sample: bad, Err: errors.New("corrupt")}
		}
		return b, nil
	}
	data := mustOpen(t, pipeline.Own("ids", numbers(4)), cfg)
	if got, want := readIDs(t, data), []int64{0, 1, 3, 3}; !slices.Equal(got, want) {
		t.Errorf("got the rows %v, want %v", got, want)
	}
	if data.BadRows() != 1 || data.LostRows() != 0 {
		t.Errorf("got %d bad and %d lost rows, want 1 and 0", data.BadRows(), data.LostRows())
	}
	others, err := data.Replacements(t.Context(), 0, bad)
	if err != nil {
		t.Fatal(err)
	}
	if got := slices.Collect(others); len(got) != 3 || got[0] != 3 || slices.Contains(got, bad) {
		t.Errorf("got the replacements %v, want the other three samples, starting with 3", got)
	}
}

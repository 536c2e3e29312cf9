package engine_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// countShardsRead returns the number of distinct shards that the row IDs in steps belong to, assuming 10 rows per
// shard.
func countShardsRead(steps ...[]int) int {
	seen := map[int]bool{}
	for _, id := range slices.Concat(steps...) {
		seen[id/10] = true
	}
	return len(seen)
}

// With StreamingAuto, each of 3 ranks reads only 16 of the 48 shards in an epoch, and only 4 shards for its first
// batch.
func TestStreamingAutoLimitsShardsInFirstBatch(t *testing.T) {
	dir := writeShards(t, idColumn(480))
	for rank := range 3 {
		steps := readBatchIDs(t, openDataset(t, engine.Files(dir, storage.Options{}), engine.Config{Order: engine.StreamingAuto, BatchSize: 20, Rank: rank, World: 3}), 0, 0)
		if first, all := countShardsRead(steps[0]), countShardsRead(steps...); first != 4 || all != 16 {
			t.Errorf("rank %d: the first batch reads %d shards, and the epoch %d: want 4 and 16", rank, first, all)
		}
	}
}

func TestStreamingAutoWarnsAboutTooFewLanes(t *testing.T) {
	dir := writeShards(t, idColumn(480))
	for global, want := range map[int]int{12: 0, 13: 1, 256: 1} {
		var warnings []string
		p := openPath(t, dir, engine.Config{Order: engine.StreamingAuto, BatchSize: global, Options: storage.Options{Warn: func(w string) { warnings = append(warnings, w) }}})
		readBatchIDs(t, p, 0, 0)
		if len(warnings) != want || want > 0 && !strings.Contains(warnings[0], "convert --shuffle") {
			t.Errorf("global batch size %d: warnings = %q, want %d suggesting convert --shuffle", global, warnings, want)
		}
	}
}

// StreamingAuto warns if a heavily weighted source reads too few shards at a time, even if the mixture has enough
// lanes in total.
func TestStreamingAutoWarnsIfOneSourceHasFewLanes(t *testing.T) {
	large := newSourceDir(t, "large", 0, slices.Repeat([]int{9000}, 7)...)
	small := engine.Source{Name: "small", Data: engine.Files(writeShards(t, idColumn(160)), storage.Options{}), Weight: 1}
	for weight, want := range map[float64]int{0.01: 0, 1: 1} {
		var warnings []string
		cfg := engine.Config{Order: engine.StreamingAuto, GlobalBatch: 12, World: 12}
		cfg.Warn = func(w string) { warnings = append(warnings, w) }
		openDataset(t, mixNamed(0, small, large.withWeight(weight)), cfg)
		if len(warnings) != want || want > 0 && !strings.Contains(warnings[0], `1 shard of source "large"`) {
			t.Errorf("weight %v: warnings = %q, want %d about the large source", weight, warnings, want)
		}
	}
}

// StreamingAuto chooses its lanes based on the world size. A run that is saved on 2 ranks and resumed on 5 must keep
// the original lanes and yield the same rows, even if it was saved before the first step.
func TestStreamingAutoKeepsLanesOnResume(t *testing.T) {
	web, code := newSourceDir(t, "web", 0, slices.Repeat([]int{10}, 24)...), newSourceDir(t, "code", 1, slices.Repeat([]int{10}, 8)...)
	for _, data := range []engine.Dataset{web.dataset(), mixUnnamed(0, web.withWeight(3), code.withWeight(1))} {
		two := engine.Config{Order: engine.StreamingAuto, GlobalBatch: 30, World: 2}
		five := two
		five.World = 5
		want, cursors := runSteps(t, data, two, sampler.Cursor{}, 20)
		if fresh, _ := runSteps(t, data, five, sampler.Cursor{}, 20); reflect.DeepEqual(fresh, want) {
			t.Error("new runs on 2 and 5 ranks read the same rows, want different lanes")
		}
		for done, from := range map[int]sampler.Cursor{0: openDataset(t, data, two).Sampler().Cursor(0, 0), 3: cursors[2], 11: cursors[10]} {
			if got, _ := runSteps(t, data, five, from, 20-done); !reflect.DeepEqual(got, want[done:]) {
				t.Errorf("after %d steps, 5 ranks read\n%v, want\n%v", done, got, want[done:])
			}
		}
		five.GlobalBatch = 10
		if _, _, err := openDataset(t, data, five).Resume(cursors[2]); err == nil || !strings.Contains(err.Error(), "until the epoch ends") {
			t.Errorf("Resume with a new global batch size returned %v, want an error about the unfinished epoch", err)
		}
		ended := cursors[0]
		ended.Epoch, ended.Step = 1, 0
		if epoch, skip, err := openDataset(t, data, five).Resume(ended); epoch != 1 || skip != 0 || err != nil {
			t.Errorf("Resume with a new global batch size between epochs = %d, %d, %v; want 1, 0, nil", epoch, skip, err)
		}
	}
}

package engine_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

// A mixture of streams is resumed repeatedly with random weights, sources, epoch lengths, world sizes and global
// batch sizes. Each source continues from its saved position, so no row is repeated or lost.
func TestStreamResumesAfterRandomMixtureChanges(t *testing.T) {
	for seed := range numRandomCases(t, 4) {
		random := rand.New(rand.NewPCG(seed, 3))
		all := []engine.Source{
			{Name: "web", Data: newCorpus(t, 1, 150, 150, 150, 150).stream(engine.Streaming{Window: 1}, keepAll)},
			{Name: "code", Data: newCorpus(t, 10_001, 250, 250).stream(engine.Streaming{Window: 1}, keepAll)},
			{Name: "books", Data: writeTokenizedDataset(t, 20_001, 440)},
		}
		var at sampler.Cursor
		var seen []int
		for range 6 {
			random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
			sources := slices.Clone(all[:2+random.IntN(2)])
			shares, sum := map[string]float64{}, 0.0
			for i := range sources {
				sources[i].Weight = float64(1 + random.IntN(4))
				shares[sources[i].Name] = sources[i].Weight
				sum += sources[i].Weight
			}
			d := engine.MixNamed(sources, randomChoice(random, 48, 96))
			cfg := engine.Config{Seed: seed, GlobalBatch: 4, AllowChanges: true, Prefetch: 1}
			if seen != nil {
				cfg.GlobalBatch = randomChoice(random, 4, 8, 12)
			}
			var results [2][][][]int
			var next sampler.Cursor
			for i := range results {
				w := newRankGroup(t, d, cfg, 1+i+random.IntN(3))
				if err := w.resume(at); err != nil {
					t.Fatalf("seed %d: resuming failed: %v", seed, err)
				}
				results[i], next = w.run(72 / cfg.GlobalBatch)
				w.close()
				at.Bookmarks = ""
			}
			if !reflect.DeepEqual(results[0], results[1]) {
				t.Fatalf("seed %d: rows after resuming without bookmarks = %v, want %v as with bookmarks", seed, results[1], results[0])
			}
			for k, name := range []string{"web", "code", "books"} {
				n := len(slices.DeleteFunc(flatten(results[0]), func(id int) bool { return id/10_000 != k }))
				if miss := float64(n) - 72*shares[name]/sum; miss < -3 || miss > 3 {
					t.Errorf("seed %d: source %s supplied %d of 72 rows with weights %v, want %.1f ± 3", seed, name, n, shares, 72*shares[name]/sum)
				}
			}
			at, seen = next, append(seen, flatten(results[0])...)
		}
		slices.Sort(seen)
		if len(slices.Compact(slices.Clone(seen))) != len(seen) {
			t.Errorf("seed %d: rows of all resumed runs = %v, want no duplicates", seed, seen)
		}
		// Each lane of web has one file and one slot, and reads it in order.
		for _, id := range seen {
			if id < 10_000 && id%150 != 1 && !slices.Contains(seen, id-1) {
				t.Errorf("seed %d: the runs delivered row %d without row %d, want no gaps within a file", seed, id, id-1)
			}
		}
	}
}

// With AllowChanges, a run that was saved with a single stream can resume as a mixture that adds a new source. The
// original stream continues from its saved position.
func TestResumeSingleStreamAsMixture(t *testing.T) {
	web, code := newCorpus(t, 1, 50, 50).stream(engine.Streaming{}, keepAll), newCorpus(t, 1001, 50).stream(engine.Streaming{}, keepAll)
	cfg := engine.Config{GlobalBatch: 2}
	alone := newRankGroup(t, web, cfg, 1)
	_, at := alone.run(10)
	want, _ := alone.run(10)
	mixed := engine.MixNamed([]engine.Source{{Name: "code", Data: code, Weight: 1}, {Name: "web", Data: web, Weight: 1}}, 0)
	checkErrorContains(t, newRankGroup(t, mixed, cfg, 1).resume(at), "code: 0.5", "Config.AllowChanges")
	cfg.AllowChanges = true
	w := newRankGroup(t, mixed, cfg, 2)
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	steps, later := w.run(20)
	got := slices.DeleteFunc(flatten(steps), func(id int) bool { return id > 1000 })
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(flatten(want)))) {
		t.Errorf("rows of the stream after resuming in a mixture = %v, want %v", got, want)
	}
	w.skip = 9
	_, _, err := w.tryRun(1)
	checkErrorContains(t, err, "before the run was resumed with a different dataset or settings")
	later.Step = 9
	checkErrorContains(t, w.resume(later), "settings were changed at that point")
}

// If a new directory starts to match a stream's glob pattern, Resume fails with an error that names a new file.
// Opening only the original directory lets the run resume with the same rows.
func TestStreamResumesFromDifferentRootDirectory(t *testing.T) {
	root := t.TempDir()
	if err := os.Rename(newCorpus(t, 1, 20, 20, 20, 20).dir, filepath.Join(root, "old")); err != nil {
		t.Fatal(err)
	}
	of := func(pattern string) *rankGroup {
		return newRankGroup(t, engine.Stream(filepath.Join(root, pattern), engine.Streaming{}), engine.Config{GlobalBatch: 2}, 1)
	}
	before := of("*/*.gz")
	_, at := before.run(5)
	want, _ := before.run(50)
	if err := os.Rename(newCorpus(t, 100, 20, 20).dir, filepath.Join(root, "recent")); err != nil {
		t.Fatal(err)
	}
	checkErrorContains(t, of("*/*.gz").resume(at), "recent/part-000")
	w := of("old")
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	if got, _ := w.run(50); !reflect.DeepEqual(got, want) {
		t.Errorf("rows after resuming = %v, want %v", got, want)
	}
}

package engine_test

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/stagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/sampler"
)

// numRandomCases returns how many random cases a test should run: defaultCount in nightly runs, fewer with the long
// tests or -short, and fewer still otherwise. Set SHARDFEED_CASES to run more.
func numRandomCases(t *testing.T, defaultCount int) uint64 {
	n, _ := strconv.Atoi(os.Getenv("SHARDFEED_CASES"))
	if testing.Short() {
		defaultCount /= 4
	}
	defaultCount = long.PickNightly(t, defaultCount, min(defaultCount, max(2, defaultCount/6)))
	defaultCount = long.Pick(t, defaultCount, (defaultCount+1)/2)
	return uint64(max(n, defaultCount))
}

func randomChoice[T any](random *rand.Rand, choices ...T) T {
	return choices[random.IntN(len(choices))]
}

var filters = []func(id int) int{
	keepAll,
	func(id int) int { return min(1, id%3) },
	func(id int) int { return id % 4 },
	func(id int) int { return id / 40 % 2 }, // drops whole files
}

// randomStream returns a randomly configured stream, or a mixture of up to three sources. The files vary in size and
// may be empty.
func randomStream(t *testing.T, random *rand.Rand) engine.Dataset {
	packing := engine.Packing{Length: randomChoice(random, 0, 16, 64), Strategy: randomChoice(random, "best_fit", "concat")}
	length := randomChoice(random, 0, 0, 60, 77)
	var sets []engine.Dataset
	var weights []float64
	for i := range 1 + random.IntN(3) {
		counts := []int{randomChoice(random, 0, 90), 90}
		for range random.IntN(9) {
			counts = append(counts, randomChoice(random, 0, 1, 20+random.IntN(60), 50, 50))
		}
		s := engine.Streaming{Length: length, Lanes: randomChoice(random, 0, 0, 1, 2, 3, 5, 9), Window: randomChoice(random, 0, 7, 40)}
		d := newCorpus(t, 1+10_000*i, counts...).stream(s, randomChoice(random, filters...))
		if i == 2 {
			d = writeTokenizedDataset(t, 50_000, 30)
		}
		if packing.Length > 0 {
			d = d.Pack(packing)
		}
		sets = append(sets, d)
		weights = append(weights, 1+random.Float64())
	}
	if len(sets) == 1 {
		return sets[0]
	}
	return engine.Mix(sets, weights, length)
}

// writeTokenizedDataset writes n tokenized documents whose IDs start at first, and returns them as a random-access
// dataset.
func writeTokenizedDataset(t *testing.T, first, n int) engine.Dataset {
	var ids []int64
	var documents [][]int32
	for id := first; id < first+n; id++ {
		ids = append(ids, int64(id))
		documents = append(documents, documentTokens(id))
	}
	return engine.Files(writeShards(t, batch.Values("id", ids), batch.Ragged("input_ids", documents)), storage.Options{})
}

// A stream that is resumed repeatedly, with varying world sizes and worker counts, yields the same rows as an
// uninterrupted run.
func TestStreamResumesWithAnyWorldSize(t *testing.T) {
	for seed := range numRandomCases(t, 16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			d := randomStream(t, random)
			cfg := engine.Config{Seed: seed, GlobalBatch: randomChoice(random, 4, 6, 7, 12, 70), DropLast: random.IntN(4) == 0}
			cfg.DropLast = cfg.DropLast && cfg.GlobalBatch < 60
			cfg.Order = randomChoice(random, "", "", "sequential", "streaming:auto")
			want, _ := newRankGroup(t, d, cfg, 1).run(40)
			var got [][][]int
			var at sampler.Cursor
			for len(got) < len(want) {
				cfg.Workers, cfg.Prefetch = 1+random.IntN(3), 1+random.IntN(3)
				w := newRankGroup(t, d, cfg, 1+random.IntN(4))
				if len(got) == 0 && cfg.Order == "streaming:auto" { // this order's lanes depend on the initial world size
					at = newRankGroup(t, d, cfg, 1).ranks[0].Cursor(batch.Step{Index: -1})
				}
				if err := w.resume(at); err != nil {
					t.Fatalf("resuming failed: %v", err)
				}
				steps, cursors, err := w.tryRun(min(len(want)-len(got), 1+random.IntN(16)))
				if err != nil {
					t.Fatalf("reading steps failed: %v", err)
				}
				got = append(got, steps...)
				if at, err = engine.JoinCursors(cursors[:randomChoice(random, 1, len(cursors))]...); err != nil {
					t.Fatalf("JoinCursors failed: %v", err)
				}
				w.close()
			}
			for i := range want {
				if !reflect.DeepEqual(got[i], want[i]) {
					t.Fatalf("rows of step %d in the resumed run = %v, want %v", i, got[i], want[i])
				}
			}
		})
	}
}

func TestStreamYieldsMostRowsBeforeRepeatingAny(t *testing.T) {
	for seed := range numRandomCases(t, 16) {
		random := rand.New(rand.NewPCG(seed, 2))
		lanes := 1 + random.IntN(6)
		counts := make([]int, 4*lanes+random.IntN(lanes+1))
		for i := range counts {
			counts[i] = 30 + random.IntN(61)
		}
		c, keep := newCorpus(t, 1, counts...), randomChoice(random, filters[:2]...)
		kept := slices.DeleteFunc(slices.Clone(c.ids), func(id int) bool { return keep(id) == 0 })
		cfg := engine.Config{Seed: seed, GlobalBatch: randomChoice(random, 6, 8, 9)}
		s := engine.Streaming{Lanes: randomChoice(random, 0, lanes), Window: randomChoice(random, 0, 25)}
		steps, _ := newRankGroup(t, c.stream(s, keep), cfg, 2).run(len(kept)/cfg.GlobalBatch + 1)
		seen := map[int]bool{}
		for _, id := range flatten(steps) {
			if seen[id] {
				break
			}
			seen[id] = keep(id) > 0
		}
		if 100*len(seen) < 80*len(kept) {
			t.Errorf("seed %d: the stream repeated a row after %d of %d rows, want at least 80%% before the first repeat",
				seed, len(seen), len(kept))
		}
	}
}

// Each pass over a packed stream yields every token exactly once, and the two passes use different orders. Position
// IDs and labels must respect the document boundaries.
func TestPackedStreamYieldsEachTokenOncePerPass(t *testing.T) {
	for _, strategy := range []string{"best_fit", "concat"} {
		c := newCorpus(t, 1, 50, 0, 70, 30)
		var want []int
		for _, id := range c.ids {
			for range filters[2](id) {
				for _, token := range documentTokens(id) {
					want = append(want, int(token))
				}
			}
		}
		slices.Sort(want)
		d := c.stream(engine.Streaming{Lanes: 1, Window: 40}, filters[2]).Pack(engine.Packing{Length: 32, Strategy: strategy})
		var got []int
		for b, err := range openDataset(t, d, engine.Config{BatchSize: 3}).Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatalf("Epoch failed: %v", err)
			}
			ids, labels := batch.View[int64](b.Column("input_ids")), batch.View[int64](b.Column("labels"))
			for i, position := range batch.View[int64](b.Column("position_ids")) {
				label := ids[i]
				if position == 0 || ids[i] == 0 {
					label = -100
				}
				if labels[i] != label || position > 0 && ids[i] != 0 && ids[i] != ids[i-1]+1 {
					t.Fatalf("packed token %d of %v has position %d and label %d, want label %d and consecutive tokens within a document",
						i, ids, position, labels[i], label)
				}
			}
			if got = append(got, slices.Concat(rowValues(b)...)...); len(got) >= 2*len(want) {
				break
			}
		}
		first, second := got[:len(want)], got[len(want):2*len(want)]
		if slices.Equal(first, second) || !slices.Equal(slices.Sorted(slices.Values(first)), want) || !slices.Equal(slices.Sorted(slices.Values(second)), want) {
			t.Errorf("%s: tokens of the first two passes = %v and %v, want two different permutations of %v", strategy, first, second, want)
		}
	}
}

// Over many passes, all rows that a filter keeps are delivered equally often, even if the filter drops far more rows
// from some files than from others. This works because the files rotate among the lanes.
func TestFilteredStreamYieldsRowsEquallyOften(t *testing.T) {
	c := newCorpus(t, 1, 40, 40, 40)
	keep := func(id int) int {
		if id <= 4 || id > 80 {
			return 1
		}
		return 0
	}
	steps, _ := newRankGroup(t, c.stream(engine.Streaming{}, keep), engine.Config{GlobalBatch: 3}, 1).run(44 * 5)
	counts := map[int]int{}
	for _, id := range flatten(steps) {
		counts[id]++
	}
	for id, n := range counts {
		if n != 15 || len(counts) != 44 {
			t.Fatalf("row %d was read %d times among %d distinct rows, want 15 times among 44", id, n, len(counts))
		}
	}
}

func TestStreamEpochStartsWherePreviousEpochEnded(t *testing.T) {
	c := newCorpus(t, 1, 60, 60, 60, 60, 60, 60)
	lengths := long.Pick(t, []int{24, 25, 28, 2}, []int{24, 25})
	for _, tail := range []sampler.Tail{sampler.Pad, sampler.Uneven} {
		for _, length := range lengths {
			d := c.stream(engine.Streaming{Length: length}, keepAll)
			w := newRankGroup(t, d, engine.Config{BatchSize: 4, Tail: tail}, 3)
			var all []int
			for range 360 / length {
				steps, _ := w.run((length + 11) / 12)
				if len(flatten(steps)) != length {
					t.Fatalf("an epoch has %d rows, want %d", len(flatten(steps)), length)
				}
				all = append(all, flatten(steps)...)
			}
			all = all[:300]
			if len(slices.Compact(slices.Sorted(slices.Values(all)))) != len(all) {
				t.Errorf("first 300 rows with Length %d = %v, want no duplicates", length, all)
			}
		}
	}
	p := openDataset(t, c.stream(engine.Streaming{Length: 10}, keepAll), engine.Config{BatchSize: 4})
	stagetest.Seek(t, func(epoch, skip int) iter.Seq[[][]int] {
		return func(yield func([][]int) bool) {
			for b, err := range p.Epoch(t.Context(), epoch, skip) {
				if err != nil {
					t.Fatalf("Epoch failed: %v", err)
				}
				if !yield(rowValues(b)) {
					return
				}
			}
		}
	}, 90, 0, 3)
}

func TestStreamDropLastLosesNoRow(t *testing.T) {
	c := newCorpus(t, 1, 50, 50)
	cfg := engine.Config{GlobalBatch: 4, DropLast: true}
	want, _ := newRankGroup(t, c.stream(engine.Streaming{}, keepAll), cfg, 2).run(20)
	w := newRankGroup(t, c.stream(engine.Streaming{Length: 11}, keepAll), cfg, 2)
	if got, _ := w.run(20); !reflect.DeepEqual(got, want) || w.ranks[0].Steps() != 2 {
		t.Errorf("Length 11 gave %d steps per epoch and rows %v, want 2 steps and %v", w.ranks[0].Steps(), got, want)
	}
}

func TestStreamWithoutTransform(t *testing.T) {
	c := newCorpus(t, 1, 5, 0, 300, 2)
	d := engine.Stream(c.dir, engine.Streaming{Window: 64})
	steps, _ := newRankGroup(t, d, engine.Config{Order: "sequential", BatchSize: 50}, 2).run(6)
	if got := flatten(steps); !slices.Equal(got, slices.Concat(c.ids, c.ids)[:600]) {
		t.Errorf("rows in sequential order = %v, want %v", got, slices.Concat(c.ids, c.ids)[:600])
	}
	path := openDataset(t, writeTokenizedDataset(t, 1, 9), engine.Config{}).File(0)
	cfg := engine.Config{Order: "sequential", BatchSize: 3}
	cfg.Pad = map[string]float64{"input_ids": -1}
	for _, operation := range []func(engine.Dataset) engine.Dataset{
		func(d engine.Dataset) engine.Dataset { return d },
		func(d engine.Dataset) engine.Dataset { return d.Pack(engine.Packing{Length: 30, Flatten: true}) },
	} {
		counted := openDataset(t, operation(engine.Files(path, storage.Options{})), cfg)
		streamed := openDataset(t, operation(engine.Stream(path, engine.Streaming{Length: counted.Len()})), cfg)
		if got, want := readColumnsAsText(t, streamed), readColumnsAsText(t, counted); !reflect.DeepEqual(got, want) {
			t.Errorf("batches from Stream = %v, want %v as from Files", got, want)
		}
	}
}

// readColumnsAsText reads epoch 0, and returns one string for each column of each batch.
func readColumnsAsText(t *testing.T, p *engine.Pipeline) (all []string) {
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatalf("Epoch failed: %v", err)
		}
		for _, f := range b.Layout.Fields() {
			all = append(all, fmt.Sprint(f, b.Column(f.Name).Data, b.Column(f.Name).Offsets))
		}
	}
	return all
}

func TestStreamRowSeedsAreReproducibleAndDistinct(t *testing.T) {
	c := newCorpus(t, 1, 20, 20, 20, 20)
	type key struct{ pass, id int }
	seeds := func(seed uint64, s engine.Streaming, global int) map[key]uint64 {
		var mu sync.Mutex
		found, opened := map[key]uint64{}, false
		s.Transform = func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
			mu.Lock()
			defer mu.Unlock()
			for i, id := range batch.View[int64](rows.Column("id")) {
				if file, row := rows.Origin(i); file != c.filePath(int(id-1)/20) || row != int(id-1)%20 {
					t.Errorf("Origin of id %d = row %d of %s, want row %d of %s", id, row, file, int(id-1)%20, c.filePath(int(id-1)/20))
				}
				if opened && rows.Epoch < 2 {
					found[key{rows.Epoch, int(id)}] = rows.Rand(i).Uint64()
				}
			}
			return []batch.Column{rows.Column("id")}, nil
		}
		w := newRankGroup(t, engine.Stream(c.dir, s), engine.Config{Seed: seed, GlobalBatch: global}, 1)
		opened = true
		w.run(160 / global)
		w.close()
		return found
	}
	want := seeds(1, engine.Streaming{}, 4)
	if got := seeds(1, engine.Streaming{Lanes: 1, Window: 9}, 2); !reflect.DeepEqual(got, want) {
		t.Errorf("row seeds with Lanes 1 and Window 9 = %v, want %v as with the defaults", got, want)
	}
	all := slices.Concat(slices.Collect(maps.Values(want)), slices.Collect(maps.Values(seeds(2, engine.Streaming{}, 4))))
	if n := len(slices.Compact(slices.Sorted(slices.Values(all)))); n != 2*160 {
		t.Errorf("two seeds and two passes over 80 rows gave %d distinct row seeds, want 320", n)
	}
}

func TestStreamBookmarksAvoidReplayOnResume(t *testing.T) {
	c := newCorpus(t, 1, slices.Repeat([]int{500}, 12)...)
	d := c.stream(engine.Streaming{Window: 100}, keepAll).Pack(engine.Packing{Length: 64})
	cfg := engine.Config{GlobalBatch: 6, Workers: 1, Prefetch: 1}
	before := newRankGroup(t, d, cfg, 2)
	_, cursors, err := before.tryRun(250)
	if err != nil {
		t.Fatalf("reading steps failed: %v", err)
	}
	want, _ := before.run(1)
	before.close()
	for _, n := range []int{2, 1} {
		at, _ := engine.JoinCursors(cursors[:n]...)
		w := newRankGroup(t, d, cfg, 3)
		if err := w.resume(at); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		// two bookmarks and the counts
		if kept := w.ranks[0].Cursor(batch.Step{Index: 249}).Bookmarks; len(strings.Fields(kept)) != 3 {
			t.Errorf("bookmarks of a rank before its first read = %q, want 3 fields: two lanes and the counts", kept)
		}
		c.rowsTransformed.Store(0)
		got, _ := w.run(1)
		w.close()
		slow := c.rowsTransformed.Load() > 8*100
		if !reflect.DeepEqual(got, want) || slow != (n == 1) || w.hasWarning("replay") != slow {
			t.Errorf("resuming from %d cursors transformed %d rows, gave %v and warned %q; want %v, and a replay of over 800 rows with a warning: %t",
				n, c.rowsTransformed.Load(), got, w.warnings, want, n == 1)
		}
	}
	cursors[1].Step++
	_, err = engine.JoinCursors(cursors...)
	checkErrorContains(t, err, "saved state 1", "step 251")
}

func TestStreamRankDownloadsOnlyAssignedFiles(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	c := newCorpus(t, 1, slices.Repeat([]int{100}, 16)...)
	server := testserver.Dir(t, c.dir)
	d := engine.Stream(server.URL+"/part-{000..015}.jsonl.gz", engine.Streaming{Window: 10})
	p := openDataset(t, engine.Mix([]engine.Dataset{d, writeSmallDataset(t)}, []float64{3, 1}, 1400), engine.Config{BatchSize: 2, Rank: 2, World: 4, Prefetch: 1})
	server.Reset()
	readBatchIDs(t, p, 0, 0)
	p.Close()
	files := 0
	for i := range 16 {
		if server.Bytes(filepath.Base(c.filePath(i))) > 0 {
			files++
		}
	}
	if files < 3 || files > 4 { // Open may have already fetched the first file
		t.Errorf("one of 4 ranks fetched %d of 16 files, want 3 or 4", files)
	}
}

func writeSmallDataset(t *testing.T) engine.Dataset {
	return filesDataset(newCorpus(t, 90_000, 10).dir)
}

// Concurrent iterations over one stream pipeline, starting at different steps, each yield the same rows as a single
// iteration does at those steps.
func TestStreamSupportsConcurrentIterations(t *testing.T) {
	c := newCorpus(t, 1, 200, 200)
	d := c.stream(engine.Streaming{Window: 10}, filters[2])
	want, _ := newRankGroup(t, d, engine.Config{BatchSize: 2}, 1).run(400)
	p := openDataset(t, d, engine.Config{BatchSize: 2, Prefetch: 2})
	var loops sync.WaitGroup
	for _, skip := range []int{370, 0, 150, 10} {
		loops.Go(func() {
			got, _, err := (&rankGroup{t: t, ranks: []*engine.Pipeline{p}, skip: skip}).tryRun(30)
			if err != nil || !reflect.DeepEqual(got, want[skip:skip+30]) {
				t.Errorf("reading from step %d = %v, %v; want %v, nil", skip, got, err, want[skip:skip+30])
			}
		})
	}
	loops.Wait()
}

func TestStreamShuffleKeepsNullsAlignedWithRows(t *testing.T) {
	c := &corpus{dir: t.TempDir()}
	var lines []byte
	for id := range 300 {
		lines = fmt.Appendf(lines, "{\"id\": %d, \"score\": %s}\n", id, []string{"1", "null", "2"}[id%3])
	}
	c.writeFile(t, 0, lines)
	d := engine.Stream(c.dir, engine.Streaming{Options: storage.Options{Nulls: true}, Length: 300})
	for b, err := range openDataset(t, d, engine.Config{BatchSize: 50}).Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatalf("Epoch failed: %v", err)
		}
		for k, id := range batch.View[int64](b.Column("id")) {
			if b.Null("score", k).Row != (id%3 == 1) {
				t.Fatalf("Null(score).Row for id %d = %t, want %t", id, b.Null("score", k).Row, id%3 == 1)
			}
		}
	}
}

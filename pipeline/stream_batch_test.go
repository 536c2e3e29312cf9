package pipeline_test

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// The global batch and the ranks change at random steps, at times with the weights or the length.
// No row comes twice, none is lost, and the epochs keep their lengths.
func TestStreamGoesOnAtAnyBatch(t *testing.T) {
	web := newCorpus(t, 1, 400, 400, 400, 400).stream(pipeline.Streaming{Window: 1}, once)
	books := countedDocuments(t, 20_001, 1500)
	for seed := range streamCases(t, 12) {
		random := rand.New(rand.NewPCG(seed, 4))
		cfg := pipeline.Config{Seed: seed, GlobalBatch: 4, Prefetch: 1, Tail: anyOf(random, sampler.Pad, sampler.Uneven), DropLast: seed%3 == 0}
		cfg.Order = anyOf(random, "shuffled", "shuffled", "sequential")
		cfg.AllowChanges = seed%2 == 0
		length, weight := 47, 1.0
		var at sampler.Cursor
		var seen []int
		for range 7 {
			d := pipeline.MixNamed([]pipeline.Source{{Name: "web", Data: web, Weight: 2}, {Name: "books", Data: books, Weight: weight}}, length)
			steps := 1 + random.IntN(7)
			var results [2][][][]int
			var next sampler.Cursor
			for i, size := range []int{1, 1 + random.IntN(min(3, cfg.GlobalBatch))} {
				w := newWorld(t, d, cfg, size)
				if err := w.resume(at); err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				results[i], next = w.run(steps)
				w.close()
			}
			if !reflect.DeepEqual(results[0], results[1]) {
				t.Fatalf("seed %d: on other ranks, the rows are %v", seed, results)
			}
			at, seen = next, append(seen, flat(results[0])...)
			if !cfg.AllowChanges && !cfg.DropLast && at.Step*at.Global >= length && len(seen) != (at.Epoch+1)*length {
				t.Fatalf("seed %d: %d epochs had %d rows", seed, at.Epoch+1, len(seen))
			}
			if cfg.DropLast && len(flat(results[0])) != steps*cfg.GlobalBatch {
				t.Fatalf("seed %d: a step is short: %v", seed, results[0])
			}
			cfg.GlobalBatch = 1 + random.IntN(13)
			if cfg.AllowChanges {
				length, weight = anyOf(random, length, 30, 47), anyOf(random, weight, 1, 3)
			}
		}
		slices.Sort(seen)
		if len(slices.Compact(slices.Clone(seen))) != len(seen) {
			t.Errorf("seed %d: rows came twice: %v", seed, seen)
		}
		for _, id := range seen { // each lane of web has one slot, and reads its file in order
			if id < 20_000 && id%400 != 1 && !slices.Contains(seen, id-1) {
				t.Errorf("seed %d: row %d was left out", seed, id-1)
			}
		}
	}
}

// resumed returns the cursor that a pipeline with another global batch has, some steps after a resume.
func resumed(t *testing.T, d pipeline.Dataset, cfg pipeline.Config, global int, from sampler.Cursor, steps int) sampler.Cursor {
	t.Helper()
	cfg.GlobalBatch = global
	w := newWorld(t, d, cfg, 1)
	defer w.close()
	if err := w.resume(from); err != nil {
		t.Fatal(err)
	}
	return w.ranks[0].Cursor(batch.Step{Epoch: w.epoch, Index: w.skip + steps - 1})
}

func TestStreamRecordsOnlyBatchesThatNeedIt(t *testing.T) {
	d := newCorpus(t, 1, 40, 40).stream(pipeline.Streaming{Length: 100}, once)
	for _, cfg := range []pipeline.Config{{}, {DropLast: true}, {Tail: sampler.Drop}} {
		saved := resumed(t, d, cfg, 4, sampler.Cursor{}, 5)
		if fitting := resumed(t, d, cfg, 20, saved, 0); fitting.Order != saved.Order || fitting.Step != 1 {
			t.Errorf("a multiple of the slots goes on with %+v", fitting)
		}
		other := resumed(t, d, cfg, 7, saved, 0)
		if !strings.HasPrefix(other.Order, "stream/2 ") || other.Step != 3 {
			t.Errorf("another batch goes on with %+v", other)
		}
		if again := resumed(t, d, cfg, 7, other, 0); again != other {
			t.Errorf("a second resume gives %+v, want %+v", again, other)
		}
		if back := resumed(t, d, cfg, 4, resumed(t, d, cfg, 9, other, 0), 0); back != saved {
			t.Errorf("batches that had no step leave %+v, want %+v", back, saved)
		}
		cfg.GlobalBatch = 7
		early, edited := other, other
		early.Step--
		edited.Global = 8
		wantText(t, newWorld(t, d, cfg, 1).resume(early), "settings were changed at that point")
		wantText(t, newWorld(t, d, cfg, 1).resume(edited), "its global batch size (8) is not the one that its sampling order was created for")
	}
}

// After a ramp, the state is small, and a later step in it skips just the steps between.
func TestStreamAfterARamp(t *testing.T) {
	d := newCorpus(t, 1, 40, 40, 40, 40).stream(pipeline.Streaming{}, once)
	var at sampler.Cursor
	for global := 4; global < 105; global++ {
		at = resumed(t, d, pipeline.Config{}, global, at, 2)
	}
	if len(at.Order) > 6000 {
		t.Errorf("the order has %d bytes", len(at.Order))
	}
	var steps [2][][][]int
	for i := range steps {
		w := newWorld(t, d, pipeline.Config{GlobalBatch: 10}, 1)
		from := resumed(t, d, pipeline.Config{}, 10, at, 0)
		from.Step += 3 * i
		if err := w.resume(from); err != nil {
			t.Fatal(err)
		}
		steps[i], _ = w.run(5 - 3*i)
	}
	if !reflect.DeepEqual(steps[0][3:], steps[1]) {
		t.Errorf("after skipping, the rows are %v, want %v", steps[1], steps[0][3:])
	}
}

// With accumulation, the last step of the epoch in which the batch changes fits into its batches.
func TestStreamAccumulatesAtAnyBatch(t *testing.T) {
	corpus := newCorpus(t, 1, 40, 40, 40, 40)
	for seed := range streamCases(t, 80) {
		random := rand.New(rand.NewPCG(seed, 5))
		d := corpus.stream(pipeline.Streaming{Length: 30 + random.IntN(60)}, once)
		at := resumed(t, d, pipeline.Config{}, 4, sampler.Cursor{}, 1+random.IntN(6))
		size, k := 1+random.IntN(4), 2+random.IntN(3)
		global := size*k + random.IntN(20)
		w := newWorld(t, d, pipeline.Config{GlobalBatch: global, Accumulation: k}, size)
		if err := w.resume(at); err != nil {
			t.Fatal(err)
		}
		seen := map[int]bool{}
		for rank, p := range w.ranks {
			most := (sampler.PerRank(global, size, rank) + k - 1) / k
			for epoch, skip := w.epoch, w.skip; epoch < 5; epoch, skip = epoch+1, 0 {
				for step := range p.Plan().Epoch(epoch, skip) {
					if len(step.Samples) < 1 || len(step.Samples) > most {
						t.Fatalf("seed %d: a batch has %d rows, and may have %d", seed, len(step.Samples), most)
					}
					for _, sample := range step.Samples[:step.Rows()] {
						if seen[sample] {
							t.Fatalf("seed %d: sample %x came twice", seed, sample)
						}
						seen[sample] = true
					}
				}
			}
		}
		taken := w.ranks[0].Sampler().Order.(*sampler.Endless).Deal(0, 0, 1, sampler.Pad).Taken(5, 0)[0]
		if 4*at.Step+len(seen) != taken {
			t.Errorf("seed %d: %d rows came, and the lanes have given %d", seed, 4*at.Step+len(seen), taken)
		}
		w.close()
	}
}

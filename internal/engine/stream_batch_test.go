package engine_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

// A run resumes 7 times with a random global batch size and world size, and sometimes with new weights or a new
// epoch length. No row is repeated or lost, and the epochs keep their lengths.
func TestStreamResumesWithAnyBatchSize(t *testing.T) {
	web := newCorpus(t, 1, 400, 400, 400, 400).stream(engine.Streaming{Window: 1}, keepAll)
	books := writeTokenizedDataset(t, 20_001, 1500)
	for seed := range numRandomCases(t, 12) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 4))
			cfg := engine.Config{Seed: seed, GlobalBatch: 4, Prefetch: 1, Tail: randomChoice(random, sampler.Pad, sampler.Uneven), DropLast: seed%3 == 0}
			cfg.Order = randomChoice(random, "shuffled", "shuffled", "sequential")
			cfg.AllowChanges = seed%2 == 0
			length, weight := 47, 1.0
			var at sampler.Cursor
			var seen []int
			for range 7 {
				d := engine.MixNamed([]engine.Source{{Name: "web", Data: web, Weight: 2}, {Name: "books", Data: books, Weight: weight}}, length)
				steps := 1 + random.IntN(7)
				size := 1 + random.IntN(min(3, cfg.GlobalBatch))
				want, _ := readAfterResume(t, d, cfg, 1, at, steps)
				got, next := readAfterResume(t, d, cfg, size, at, steps)
				if !reflect.DeepEqual(got, want) {
					t.Fatalf("rows after resuming on %d ranks = %v, want %v as on one rank", size, got, want)
				}
				at, seen = next, append(seen, flatten(got)...)
				fixedLength := !cfg.AllowChanges && !cfg.DropLast
				atEpochEnd := at.Step*at.Global >= length
				if fixedLength && atEpochEnd && len(seen) != (at.Epoch+1)*length {
					t.Fatalf("%d epochs delivered %d rows, want %d", at.Epoch+1, len(seen), (at.Epoch+1)*length)
				}
				if cfg.DropLast && len(flatten(got)) != steps*cfg.GlobalBatch {
					t.Fatalf("steps with DropLast = %v, want %d rows in each", got, cfg.GlobalBatch)
				}
				cfg.GlobalBatch = 1 + random.IntN(13)
				if cfg.AllowChanges {
					length, weight = randomChoice(random, length, 30, 47), randomChoice(random, weight, 1, 3)
				}
			}
			slices.Sort(seen)
			if len(slices.Compact(slices.Clone(seen))) != len(seen) {
				t.Errorf("rows of all resumed runs = %v, want no duplicates", seen)
			}
			for _, id := range seen { // each lane of web has one slot, and reads its file in order
				fromWeb, firstInFile := id < 20_000, id%400 == 1
				if fromWeb && !firstInFile && !slices.Contains(seen, id-1) {
					t.Errorf("the runs delivered row %d without row %d, want no gaps within a file", id, id-1)
				}
			}
		})
	}
}

// readAfterResume resumes d on worldSize ranks, and reads the given number of steps. It returns their rows and the
// resulting cursor.
func readAfterResume(t *testing.T, d engine.Dataset, cfg engine.Config, worldSize int, from sampler.Cursor, steps int) ([][][]int, sampler.Cursor) {
	t.Helper()
	w := resumeRankGroup(t, d, cfg, worldSize, from)
	defer w.close()
	return w.run(steps)
}

// cursorAfterResume resumes with the given global batch size, and returns the cursor after the given number of
// steps. It reads no rows.
func cursorAfterResume(t *testing.T, d engine.Dataset, cfg engine.Config, global int, from sampler.Cursor, steps int) sampler.Cursor {
	t.Helper()
	cfg.GlobalBatch = global
	w := newRankGroup(t, d, cfg, 1)
	defer w.close()
	if err := w.resume(from); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	return w.ranks[0].Cursor(batch.Step{Epoch: w.epoch, Index: w.skip + steps - 1})
}

// A cursor records a change of the global batch size only if necessary. After 5 steps of 4 rows, changing to 20 isn't
// recorded, because 20 is a multiple of the original size and row 20 is still a step boundary. Changing to 7 is
// recorded.
func TestStreamCursorRecordsOnlyUnalignedBatchSizes(t *testing.T) {
	d := newCorpus(t, 1, 40, 40).stream(engine.Streaming{Length: 100}, keepAll)
	for name, cfg := range map[string]engine.Config{"default": {}, "DropLast": {DropLast: true}, "Drop": {Tail: sampler.Drop}} {
		t.Run(name, func(t *testing.T) {
			saved := cursorAfterResume(t, d, cfg, 4, sampler.Cursor{}, 5)
			if aligned := cursorAfterResume(t, d, cfg, 20, saved, 0); aligned.Order != saved.Order || aligned.Step != 1 {
				t.Errorf("cursor after resuming with global batch size 20 = %+v, want step 1 and the unchanged order %q", aligned, saved.Order)
			}
			unaligned := cursorAfterResume(t, d, cfg, 7, saved, 0)
			if !strings.HasPrefix(fingerprint.Trim(unaligned.Order), "stream/2 ") || unaligned.Step != 3 {
				t.Errorf("cursor after resuming with global batch size 7 = %+v, want step 3 and an order in format stream/2", unaligned)
			}
			if again := cursorAfterResume(t, d, cfg, 7, unaligned, 0); again != unaligned {
				t.Errorf("cursor after resuming again with global batch size 7 = %+v, want %+v", again, unaligned)
			}
			if back := cursorAfterResume(t, d, cfg, 4, cursorAfterResume(t, d, cfg, 9, unaligned, 0), 0); back != saved {
				t.Errorf("cursor after resuming with global batch sizes 7, 9 and 4 without a step = %+v, want the original %+v", back, saved)
			}
			cfg.GlobalBatch = 7
			beforeChange, wrongSize := unaligned, unaligned
			beforeChange.Step--
			wrongSize.Global = 8
			checkErrorContains(t, newRankGroup(t, d, cfg, 1).resume(beforeChange), "settings were changed at that point")
			checkErrorContains(t, newRankGroup(t, d, cfg, 1).resume(wrongSize), "its global batch size (8) is not the one that its sampling order was created for")
		})
	}
}

// After a batch size ramp-up, the cursor is still small, and increasing its Step skips exactly that many steps.
func TestStreamCursorAfterBatchSizeRampUp(t *testing.T) {
	long.Test(t)
	d := newCorpus(t, 1, 40, 40, 40, 40).stream(engine.Streaming{}, keepAll)
	var at sampler.Cursor
	for global := 4; global < 105; global++ {
		at = cursorAfterResume(t, d, engine.Config{}, global, at, 2)
	}
	if len(at.Order) > 6000 {
		t.Errorf("Cursor.Order after 100 changes of the batch size has %d bytes, want at most 6000", len(at.Order))
	}
	cfg := engine.Config{GlobalBatch: 10}
	from := cursorAfterResume(t, d, cfg, cfg.GlobalBatch, at, 0)
	all, _ := readAfterResume(t, d, cfg, 1, from, 5)
	from.Step += 3
	if got, _ := readAfterResume(t, d, cfg, 1, from, 2); !reflect.DeepEqual(got, all[3:]) {
		t.Errorf("rows after skipping 3 steps = %v, want %v", got, all[3:])
	}
}

// After a stream resumes with gradient accumulation and an arbitrary global batch size, no batch is empty or too
// large, even in the last step of the epoch. No row is repeated or lost.
func TestStreamAccumulationAfterBatchSizeChange(t *testing.T) {
	corpus := newCorpus(t, 1, 40, 40, 40, 40)
	for seed := range numRandomCases(t, 80) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 5))
			d := corpus.stream(engine.Streaming{Length: 30 + random.IntN(60)}, keepAll)
			at := cursorAfterResume(t, d, engine.Config{}, 4, sampler.Cursor{}, 1+random.IntN(6))
			size, accumulation := 1+random.IntN(4), 2+random.IntN(3)
			global := size*accumulation + random.IntN(20)
			w := newRankGroup(t, d, engine.Config{GlobalBatch: global, Accumulation: accumulation}, size)
			if err := w.resume(at); err != nil {
				t.Fatalf("resuming failed: %v", err)
			}
			seen := map[int]bool{}
			for rank, p := range w.ranks {
				maxRows := (sampler.PerRank(global, size, rank) + accumulation - 1) / accumulation
				for epoch, skip := w.epoch, w.skip; epoch < 5; epoch, skip = epoch+1, 0 {
					for step := range p.Plan().Epoch(epoch, skip) {
						if len(step.Samples) < 1 || len(step.Samples) > maxRows {
							t.Fatalf("a planned batch has %d rows, want 1 to %d", len(step.Samples), maxRows)
						}
						for _, sample := range step.Samples[:step.Rows()] {
							if seen[sample] {
								t.Fatalf("sample %x was planned twice, want once", sample)
							}
							seen[sample] = true
						}
					}
				}
			}
			taken := w.ranks[0].Sampler().Order.(*endless.Order).Deal(0, 0, 1, sampler.Pad).Taken(5, 0)[0]
			if 4*at.Step+len(seen) != taken {
				t.Errorf("5 epochs planned %d rows, want the %d rows taken from the lanes", 4*at.Step+len(seen), taken)
			}
			w.close()
		})
	}
}

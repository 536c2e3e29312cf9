package engine_test

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

// keepEveryNth returns a filter that keeps only the documents whose ID is a multiple of n.
func keepEveryNth(n int) func(int) int { return func(id int) int { return 1 - min(1, id%n) } }

// dropEveryNth returns a filter that drops the documents whose ID is a multiple of n.
func dropEveryNth(n int) func(int) int { return func(id int) int { return min(1, id%n) } }

// toV1Cursor converts c to the legacy stream/1 format, which stores only each lane's earliest bookmark, as 8 numbers.
func toV1Cursor(c sampler.Cursor) sampler.Cursor {
	c.Order = strings.NewReplacer("stream/2", "stream/1", `,"full_rows":true`, "").Replace(c.Order)
	earliest := map[string][]string{}
	for word := range strings.FieldsSeq(c.Bookmarks) {
		numbers := strings.Split(word, ".")
		if word[0] == '#' {
			continue
		}
		other := earliest[numbers[0]]
		if other == nil || fmt.Sprintf("%9s", numbers[5]) < fmt.Sprintf("%9s", other[5]) {
			earliest[numbers[0]] = numbers[:8]
		}
	}
	c.Bookmarks = ""
	for _, numbers := range earliest {
		c = addBookmarks(c, strings.Join(numbers, "."))
	}
	return c
}

// newLongTextCorpus writes a corpus with about 2 KB per row, so that the default shuffle window contains about 500
// rows.
func newLongTextCorpus(t *testing.T, files, rows int) *corpus {
	c := &corpus{dir: t.TempDir()}
	for file := range files {
		var lines []byte
		for range rows {
			c.ids = append(c.ids, 1+len(c.ids))
			lines = fmt.Appendf(lines, "{\"text\": \"%02000d\"}\n", len(c.ids))
		}
		c.writeFile(t, file, lines)
	}
	return c
}

func paddingFraction(steps [][][]int, length int) float64 {
	return 1 - float64(len(flatten(steps)))/float64(length*len(slices.Concat(steps...)))
}

func TestHeavilyFilteredStreamPacksWithLittlePadding(t *testing.T) {
	long.Test(t)
	c := newLongTextCorpus(t, 2, 10_000)
	for _, strategy := range []string{"best_fit", "concat"} {
		packing := engine.Packing{Length: 256, Strategy: strategy}
		d := c.stream(engine.Streaming{}, keepEveryNth(10)).Pack(packing)
		cfg := engine.Config{GlobalBatch: 2}
		w := newRankGroup(t, d, cfg, 1)
		begin := w.ranks[0].Cursor(batch.Step{Index: -1})
		first, at := w.run(20)
		rest, _ := w.run(100)
		if padding := paddingFraction(slices.Concat(first, rest), 256); padding > 0.02 || w.hasWarning("padding") {
			t.Errorf("%s: packing gave %.1f%% padding and warnings %q, want at most 2%% and no warning about padding",
				strategy, 100*padding, w.warnings)
		}
		checkNoRepeats(t, slices.Concat(first, rest[:30]))

		w = newRankGroup(t, d, cfg, 2)
		if err := w.resume(at); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		if again, _ := w.run(100); !reflect.DeepEqual(again, rest) {
			t.Errorf("%s: rows after resuming = %v, want %v", strategy, again, rest)
		}

		// A run that was saved in the stream/1 format keeps its original windows, and therefore needs more padding.
		w = newRankGroup(t, d, cfg, 1)
		if err := w.resume(toV1Cursor(begin)); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		old, _ := w.run(100)
		if padding := paddingFraction(old, 256); padding < 0.05 || !w.hasWarning("start a new run to reduce the padding") {
			t.Errorf("%s: resuming from the first state format gave %.1f%% padding and warnings %q, want at least 5%% and advice to start a new run",
				strategy, 100*padding, w.warnings)
		}
	}
}

func TestFilteringPreservesMixtureTokenRatio(t *testing.T) {
	long.Test(t)
	packing := engine.Packing{Length: 256}
	thin := newLongTextCorpus(t, 2, 10_000).stream(engine.Streaming{}, keepEveryNth(10)).Pack(packing)
	thick := newCorpus(t, 100_000, 2000, 2000).stream(engine.Streaming{}, keepAll).Pack(packing)
	steps, _ := newRankGroup(t, engine.Mix([]engine.Dataset{thin, thick}, []float64{1, 1}, 0), engine.Config{GlobalBatch: 4}, 1).run(100)
	tokens := flatten(steps)
	share := float64(len(slices.DeleteFunc(slices.Clone(tokens), func(token int) bool { return token/100 >= 100_000 }))) / float64(len(tokens))
	if math.Abs(share-0.5) > 0.01 {
		t.Errorf("the filtered source supplied %.1f%% of the tokens, want 49%% to 51%%", 100*share)
	}
}

func TestStreamWarnsAboutExcessivePadding(t *testing.T) {
	c := newCorpus(t, 1, 1000, 1000)
	for want, s := range map[string]engine.Streaming{"reduce Streaming.Lanes": {}, "Streaming.Window": {Window: 100}} {
		w := newRankGroup(t, c.stream(s, keepEveryNth(100)).Pack(engine.Packing{Length: 128}), engine.Config{GlobalBatch: 2}, 1)
		if w.run(30); !w.hasWarning("padding") || !w.hasWarning(want) {
			t.Errorf("packing a filtered stream warned %q, want a warning about padding that contains %q", w.warnings, want)
		}
	}
}

// Resuming from a legacy stream/1 cursor with a new filter that drops few documents must not repeat any tokens. That
// format stores one bookmark per lane, although the lane may already have delivered rows from its next section. The
// lane must skip ahead even if the filter affects only that next section.
func TestFilterChangeWithV1CursorRepeatsNoTokens(t *testing.T) {
	a := newCorpus(t, 1, 400, 400, 400, 400)
	b := newCorpus(t, 10_001, 400, 400)
	data := func(copies func(int) int) engine.Dataset {
		packing := engine.Packing{Length: 64}
		first := a.stream(engine.Streaming{Lanes: 4, Window: 12}, copies).Pack(packing)
		second := b.stream(engine.Streaming{Lanes: 1, Window: 12}, keepAll).Pack(packing)
		return engine.Mix([]engine.Dataset{first, second}, []float64{0.7, 0.3}, 0)
	}
	cfg := engine.Config{GlobalBatch: 16, AllowChanges: true}
	old := newRankGroup(t, data(keepAll), cfg, 1)
	var before [][][]int
	for i := range long.Pick(t, 10, 3) {
		var step [][][]int
		var at sampler.Cursor
		step, at = old.run(1)
		before = append(before, step...)
		for _, n := range []int{11, 17} {
			t.Run(fmt.Sprintf("step %d, without each %dth", i, n), func(t *testing.T) {
				w := newRankGroup(t, data(dropEveryNth(n)), cfg, 1)
				if err := w.resume(toV1Cursor(at)); err != nil {
					t.Fatalf("resuming failed: %v", err)
				}
				after, _ := w.run(3)
				checkNoRepeats(t, slices.Concat(before, after))
			})
		}
	}
}

// checkNoRepeats fails the test if any token or row ID occurs more than once in steps.
func checkNoRepeats(t *testing.T, steps [][][]int) {
	t.Helper()
	seen := map[int]bool{}
	for i, step := range steps {
		for _, value := range slices.Concat(step...) {
			if seen[value] {
				t.Fatalf("value %d was repeated in step %d, want each value once", value, i)
			}
			seen[value] = true
		}
	}
}

// stripPendingRows removes the undelivered rows (see bookmark.PendingInputs) from the bookmarks in c, to simulate a
// cursor saved by an older release.
func stripPendingRows(c sampler.Cursor) sampler.Cursor {
	var words []string
	for word := range strings.FieldsSeq(c.Bookmarks) {
		if numbers := strings.Split(word, "."); len(numbers) > 12 && word[0] != '#' {
			word = strings.Join(numbers[:12], ".")
		}
		words = append(words, word)
	}
	c.Bookmarks = strings.Join(words, " ")
	return c
}

// During its first pass over the data, a stream is resumed several times with a different filter, packed length and
// world size. It must apply the new filter, yield the same rows for any world size, and repeat nothing.
func TestStreamResumesAfterFilterAndLengthChanges(t *testing.T) {
	for seed := range numRandomCases(t, 16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 3))
			const files, rows = 12, 400
			corpora := []*corpus{newCorpus(t, 1, slices.Repeat([]int{rows}, files)...), newCorpus(t, 10_001, slices.Repeat([]int{rows}, files)...)}
			corpora = corpora[:1+random.IntN(2)]
			s := engine.Streaming{Lanes: randomChoice(random, 1, 2, 3, 4, 12), Window: randomChoice(random, 20, 45)}
			isPacked := random.IntN(3) > 0
			data := func(blocked, length int) engine.Dataset {
				var sets []engine.Dataset
				for _, c := range corpora {
					d := c.stream(s, dropEveryNth(blocked))
					if isPacked {
						d = d.Pack(engine.Packing{Length: length})
					}
					sets = append(sets, d)
				}
				return engine.Mix(sets, []float64{0.7, 0.3}[:len(sets)], 0)
			}
			cfg := engine.Config{Seed: seed, GlobalBatch: randomChoice(random, 4, 6, 12)}
			blocked, length := 1<<30, 64
			all, cursors, err := newRankGroup(t, data(blocked, length), cfg, 1+random.IntN(3)).tryRun(3 + random.IntN(6))
			if err != nil {
				t.Fatalf("reading steps failed: %v", err)
			}
			// The stream/1 format stores no bookmark for a section that has just begun, so it can't detect that a
			// single document there is now filtered out. Use a filter that drops more documents with that format.
			rare := 50
			if random.IntN(2) == 0 && s.Lanes <= cfg.GlobalBatch {
				rare = 7
				for rank, c := range cursors {
					cursors[rank] = toV1Cursor(c)
				}
			}
			at, err := engine.JoinCursors(cursors...)
			if err != nil {
				t.Fatalf("JoinCursors failed: %v", err)
			}
			for range 3 {
				blocked = randomChoice(random, blocked, 2+random.IntN(5), rare)
				length = randomChoice(random, length, length, 48, 96)
				d := data(blocked, length)
				t.Logf("after %d steps, one in %d is blocked, and the length is %d: %s", len(all), blocked, length, at.Bookmarks)
				cfg.AllowChanges = true
				n := 2 + random.IntN(4)
				alone := newRankGroup(t, d, cfg, 1)
				w := newRankGroup(t, d, cfg, 2+random.IntN(3))
				if err := errors.Join(alone.resume(at), w.resume(at)); err != nil {
					t.Fatalf("resuming failed: %v", err)
				}
				want, _ := alone.run(n + 3)
				var steps [][][]int
				steps, at = w.run(n)

				cfg.AllowChanges = false // only the first resume after a change needs the option
				later := newRankGroup(t, d, cfg, 1+random.IntN(3))
				if err := later.resume(at); err != nil {
					t.Fatalf("resuming failed: %v", err)
				}
				var more [][][]int
				more, at = later.run(3)
				if steps = append(steps, more...); !reflect.DeepEqual(steps, want) {
					t.Fatalf("steps after resuming on several ranks = %v, want %v as on one rank", steps, want)
				}
				for _, id := range flatten(steps) {
					if isPacked {
						id /= 100
					}
					if id%blocked == 0 {
						t.Fatalf("the run delivered document %d, want all multiples of %d filtered out", id, blocked)
					}
				}
				all = append(all, steps...)
			}
			checkNoRepeats(t, all)
		})
	}
}

// Cursors from older releases don't list the undelivered rows. Resuming from one with a new packed length causes a
// warning, and skips at most one shuffle window per lane.
func TestLegacyCursorSkipsAtMostOneWindowPerLane(t *testing.T) {
	const lanes, window = 4, 30
	c := newCorpus(t, 1, slices.Repeat([]int{150}, 8)...)
	s := engine.Streaming{Lanes: lanes, Window: window}
	for _, format := range []func(sampler.Cursor) sampler.Cursor{toV1Cursor, stripPendingRows} {
		cfg := engine.Config{GlobalBatch: lanes, AllowChanges: true}
		before, at := newRankGroup(t, c.stream(s, keepAll).Pack(engine.Packing{Length: 64}), cfg, 2).run(15)
		w := newRankGroup(t, c.stream(s, keepAll).Pack(engine.Packing{Length: 128}), cfg, 2)
		if err := w.resume(format(at)); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		after, at := w.run(46) // up to the end of the first pass
		if consumed, _ := engine.Consumed(at); consumed[0].LeftOut != -1 {
			t.Errorf("Consumed reports LeftOut = %d, want -1 (unknown)", consumed[0].LeftOut)
		}
		missing := map[int]bool{}
		for _, id := range c.ids {
			missing[id] = true
		}
		for _, token := range flatten(slices.Concat(before, after)) {
			delete(missing, token/100)
		}
		if len(missing) >= lanes*window || !w.hasWarning("skips the rest of its current shuffle window") {
			t.Errorf("resuming skipped documents %v and warned %q, want fewer than %d skipped and a warning about the shuffle window",
				slices.Sorted(maps.Keys(missing)), w.warnings, lanes*window)
		}
	}
}

// If nothing has changed, resuming with AllowChanges yields the same rows and cursor as an uninterrupted run, without
// warnings. This must be true even though each rank verifies only a subset of the 16 lanes.
func TestAllowChangesHasNoEffectOnUnchangedStream(t *testing.T) {
	d := newCorpus(t, 1, slices.Repeat([]int{200}, 16)...).stream(engine.Streaming{Window: 30}, keepAll).Pack(engine.Packing{Length: 64})
	cfg := engine.Config{GlobalBatch: 16, AllowChanges: true}
	unbroken := newRankGroup(t, d, cfg, 2)
	_, at := unbroken.run(15)
	want, wantAt := unbroken.run(20)
	w := newRankGroup(t, d, cfg, 2)
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	if got, at := w.run(20); !reflect.DeepEqual(got, want) || at != wantAt || len(w.warnings) > 0 {
		t.Errorf("resuming gave rows %v, cursor %v and warnings %q; want %v, %v and no warnings", got, at, w.warnings, want, wantAt)
	}
}

// Filtering out one more document affects only one rank, but the cursor of every rank must record the change. By
// default, the next resume then requires the cursors of all ranks, unless each rank resumes from the cursor that it
// saved.
func TestFilterChangeRequiresCursorsOfAllRanks(t *testing.T) {
	c := newCorpus(t, 1, 200, 200, 200, 200)
	s, packing := engine.Streaming{Window: 30}, engine.Packing{Length: 64}
	cfg := engine.Config{GlobalBatch: 4}
	steps, cursors, err := newRankGroup(t, c.stream(s, keepAll).Pack(packing), cfg, 2).tryRun(15)
	if err != nil {
		t.Fatalf("reading steps failed: %v", err)
	}
	blocked := steps[14][3][0] / 100 // a document that rank 1 read
	d := c.stream(s, func(id int) int { return min(1, max(id-blocked, blocked-id)) }).Pack(packing)
	joined, _ := engine.JoinCursors(cursors...)
	goOn := func(d engine.Dataset, at sampler.Cursor, rank int) (sampler.Cursor, error) {
		w := newRankGroup(t, d, cfg, 2)
		w.ranks = w.ranks[rank : rank+1]
		if err := w.resume(at); err != nil {
			return at, err
		}
		_, cursors, err := w.tryRun(30)
		if err != nil {
			return at, err
		}
		return cursors[0], nil
	}
	_, err = goOn(d, joined, 1)
	checkErrorContains(t, err, "has changed for the shuffle window", "Config.AllowChanges")

	for rank := range 2 {
		cfg.AllowChanges = true
		changed, err := goOn(d, joined, rank)
		if err != nil {
			t.Fatal(err)
		}
		cfg.AllowChanges = false
		_, err = goOn(d, changed, rank)
		checkErrorContains(t, err, "saved states of all ranks", "Config.AllowChanges")
		if _, err = goOn(d, addBookmarks(changed, "own"), rank); err != nil {
			t.Errorf("resuming rank %d from its own cursor returned %v, want no error", rank, err)
		}
	}

	cfg.AllowChanges = true
	w := newRankGroup(t, d, cfg, 1)
	if err := w.resume(joined); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	w.run(1)
	w.skip = 0
	_, _, err = w.tryRun(1)
	checkErrorContains(t, err, "cannot rewind")
}

func TestStatefulTransformIsRejectedAfterResume(t *testing.T) {
	c := newCorpus(t, 1, 200)
	s, packing := engine.Streaming{Window: 30}, engine.Packing{Length: 64}
	cfg := engine.Config{GlobalBatch: 2, AllowChanges: true}
	_, at := newRankGroup(t, c.stream(s, keepAll).Pack(packing), cfg, 1).run(9)
	var rows atomic.Int64
	w := newRankGroup(t, c.stream(s, func(int) int { return min(1, int(rows.Add(1)%7)) }).Pack(packing), cfg, 1)
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	_, _, err := w.tryRun(1)
	checkErrorContains(t, err, "make the transform stateless")
}

func TestResumeAfterFileRepairYieldsEachRowOnce(t *testing.T) {
	c := newCorpus(t, 1, 300, 300, 300, 300, 300, 300)
	whole, err := os.ReadFile(c.filePath(2))
	if err != nil {
		t.Fatal(err)
	}
	var half []byte
	for id := 601; id <= 750; id++ {
		half = fmt.Appendf(half, "{\"id\": %7d, \"text\": \"%07d\"}\n", id, id)
	}
	c.writeFile(t, 2, half)
	d := c.stream(engine.Streaming{Window: 30, Lanes: 3}, keepAll)
	cfg := engine.Config{GlobalBatch: 6}
	before, at := newRankGroup(t, d, cfg, 2).run(40)
	if err := os.WriteFile(c.filePath(2), whole, 0o666); err != nil {
		t.Fatal(err)
	}
	checkErrorContains(t, newRankGroup(t, d, cfg, 1).resume(at), "part-002.jsonl.gz changed size", "Config.AllowChanges")

	for _, cfg.AllowChanges = range []bool{true, false} {
		w := newRankGroup(t, d, cfg, 3)
		if err := w.resume(at); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		var after [][][]int
		after, at = w.run(130)
		before = append(before, after...)
	}
	if got := slices.Sorted(slices.Values(flatten(before))); !slices.Equal(got, c.ids) {
		t.Errorf("sorted rows of the pass = %v, want %v", got, c.ids)
	}
}

func TestResumePastEndOfShortenedFileStartsNextFile(t *testing.T) {
	c := newCorpus(t, 1, 100, 100)
	d := c.stream(engine.Streaming{Window: 10}, keepAll)
	cfg := engine.Config{GlobalBatch: 5, Order: "sequential", AllowChanges: true}
	_, at := newRankGroup(t, d, cfg, 1).run(11)
	c.writeFile(t, 0, []byte(`{"id": 1, "text": "1"}`))
	for _, at := range []sampler.Cursor{at, toV1Cursor(at)} {
		w := newRankGroup(t, d, cfg, 1)
		if err := w.resume(at); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		if steps, _ := w.run(1); !slices.Equal(flatten(steps), []int{101, 102, 103, 104, 105}) {
			t.Errorf("first step after resuming = %v, want rows 101 to 105", steps)
		}
	}
}

// A run resumes with a new filter and also skips steps, as one might after a loss spike. It warns, and yields the
// same rows at each step as a run that only changes the filter.
func TestResumeWithNewFilterAndSkippedSteps(t *testing.T) {
	c := newCorpus(t, 1, 600, 600, 600)
	s, packing := engine.Streaming{Window: 30}, engine.Packing{Length: 64}
	cfg := engine.Config{GlobalBatch: 6, AllowChanges: true}
	before, at := newRankGroup(t, c.stream(s, keepAll).Pack(packing), cfg, 2).run(13)
	d := c.stream(s, dropEveryNth(5)).Pack(packing)
	w := newRankGroup(t, d, cfg, 1)
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	want, _ := w.run(30)
	if w.hasWarning("skipped steps") {
		t.Errorf("resuming without a skip warned %q, want no warning about skipped steps", w.warnings)
	}
	checkNoRepeats(t, slices.Concat(before, want))
	for ranks, skipped := range []int{1, 20} {
		later := at
		later.Step += skipped
		w := newRankGroup(t, d, cfg, 1+ranks)
		if err := w.resume(later); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		if got, _ := w.run(10); !reflect.DeepEqual(got, want[skipped:][:10]) || !w.hasWarning("skipped steps") {
			t.Errorf("skipping %d steps gave rows %v and warnings %q, want %v and a warning about skipped steps",
				skipped, got, w.warnings, want[skipped:][:10])
		}
	}
}

// Older releases flagged a cursor if lanes that its rank hadn't verified might have changed. Resume rejects a flagged
// cursor from a single rank. With the bookmarks of all ranks, it succeeds and clears the flag.
func TestResumeFromLegacyCursorWithUnverifiedLanes(t *testing.T) {
	d := newCorpus(t, 1, slices.Repeat([]int{100}, 16)...).stream(engine.Streaming{Window: 30}, keepAll)
	cfg := engine.Config{GlobalBatch: 16}
	_, cursors, err := newRankGroup(t, d, cfg, 2).tryRun(3)
	if err != nil {
		t.Fatalf("reading steps failed: %v", err)
	}
	own := addBookmarks(stripPendingRows(cursors[0]), "0:allowed")
	checkErrorContains(t, newRankGroup(t, d, cfg, 2).resume(own), "may have changed", "all ranks", "Config.AllowChanges")

	w := newRankGroup(t, d, cfg, 2)
	if err := w.resume(addBookmarks(own, stripPendingRows(cursors[1]).Bookmarks)); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	if _, at := w.run(1); strings.Contains(at.Bookmarks, "allowed") {
		t.Errorf("bookmarks after all ranks reported no change = %q, want them not to contain %q", at.Bookmarks, "allowed")
	}
}

// addBookmarks returns a copy of c that also includes the given bookmarks.
func addBookmarks(c sampler.Cursor, bookmarks string) sampler.Cursor {
	c.Bookmarks = ordering.JoinBookmarks(c.Bookmarks, bookmarks)
	return c
}

package engine_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// streamError opens d and reads 200 steps. It returns the first error, or nil.
func streamError(t *testing.T, d engine.Dataset, cfg engine.Config) error {
	cfg.Warn = func(string) {}
	p, err := d.Open(t.Context(), cfg)
	if err != nil {
		return err
	}
	defer p.Close()
	_, _, err = (&rankGroup{t: t, ranks: []*engine.Pipeline{p}}).tryRun(200)
	return err
}

func TestStreamRejectsUnsupportedOperations(t *testing.T) {
	c := newCorpus(t, 1, 10)
	d := c.stream(engine.Streaming{}, keepAll)
	mixed := engine.Mix([]engine.Dataset{d, d}, []float64{1, 1}, 0)
	some, _ := d.Split(0.5, 0, nil)
	whole, _ := d.SplitShards(0.5, 0, nil)
	for advice, refused := range map[string][]engine.Dataset{
		"filter rows in the stream's transform": {d.Select([]int{0}), mixed.Select([]int{0})},
		"mix streams by weight":                 {d.Weighted([]float64{1}, 0)},
		"for each split":                        {some, whole},
		"pack the stream":                       {d.Bucket(100, "")},
		"use mix":                               {engine.Concat(d, d)},
		"pack each source":                      {mixed.Pack(engine.Packing{Length: 8})},
		"to a single mixture":                   {engine.Mix([]engine.Dataset{d, mixed}, []float64{1, 1}, 0)},
		"Streaming.Length":                      {c.stream(engine.Streaming{Length: -1}, keepAll)},
		"Streaming.Lanes":                       {c.stream(engine.Streaming{Lanes: 5000}, keepAll)},
		"Streaming.Window":                      {c.stream(engine.Streaming{Window: -1}, keepAll)},
		"tokenize the data first":               {engine.Stream(c.dir, engine.Streaming{}).Pack(engine.Packing{Length: 8})},
	} {
		for _, d := range refused {
			checkErrorContains(t, streamError(t, d, engine.Config{}), advice)
		}
	}
	checkErrorContains(t, streamError(t, d, engine.Config{Select: []int{0}}), "Config.Select")
	_, _, err := (&rankGroup{t: t, ranks: []*engine.Pipeline{openDataset(t, d, engine.Config{})}, epoch: 1}).tryRun(1)
	checkErrorContains(t, err, "only epoch 0")
}

func TestStreamReportsTransformFailures(t *testing.T) {
	c := newCorpus(t, 1, 40, 40)
	late := func(result func(rows engine.Rows) ([]batch.Column, error)) engine.Dataset {
		return engine.Stream(c.dir, engine.Streaming{Name: "tokenize", Window: 10, Transform: func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
			if slices.Contains(batch.View[int64](rows.Column("id")), 75) {
				return result(rows)
			}
			return []batch.Column{rows.Column("id")}, nil
		}})
	}
	cause := errors.New("no tokenizer")
	for text, result := range map[string]func(rows engine.Rows) ([]batch.Column, error){
		"no tokenizer": func(engine.Rows) ([]batch.Column, error) { return nil, cause },
		"panic: oh":    func(engine.Rows) ([]batch.Column, error) { panic("oh") },
		"Goexit":       func(engine.Rows) ([]batch.Column, error) { runtime.Goexit(); return nil, nil },
		"must return the same columns": func(engine.Rows) ([]batch.Column, error) {
			return []batch.Column{batch.Values("id", []int32{1})}, nil
		},
		"[id int64 x int64]": func(engine.Rows) ([]batch.Column, error) {
			return []batch.Column{batch.Values("id", []int64{1}), batch.Values("x", []int64{1})}, nil
		},
		"its row count 1": func(engine.Rows) ([]batch.Column, error) {
			tokens := batch.Ragged("id", [][]int64{{1, 2}})
			tokens.Type = batch.Int32
			return []batch.Column{tokens}, nil
		},
		"shape [-2]": func(engine.Rows) ([]batch.Column, error) {
			tokens := batch.Ragged("id", [][]int64{{1, 2}})
			tokens.Shape = []int{-2}
			return []batch.Column{tokens}, nil
		},
		"the same number of rows": func(engine.Rows) ([]batch.Column, error) {
			return []batch.Column{batch.Values("id", []int64{1}), batch.Values("x", []int64{1, 2})}, nil
		},
	} {
		checkErrorContains(t, streamError(t, late(result), engine.Config{}), text, "transform tokenize", "part-001")
	}
}

func TestStreamFailsIfTransformDropsEveryRow(t *testing.T) {
	c := newCorpus(t, 1, 40, 0, 40)
	nothing := c.stream(engine.Streaming{}, func(int) int { return 0 })
	checkErrorContains(t, streamError(t, nothing, engine.Config{}), "transform tokenize dropped every row")
	checkErrorContains(t, streamError(t, nothing.Pack(engine.Packing{Length: 8}), engine.Config{}), "transform tokenize returned no tokens")
	onlyPass0 := engine.Stream(c.dir, engine.Streaming{Name: "fading", Transform: func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
		if rows.Epoch > 0 {
			return nil, nil
		}
		return []batch.Column{rows.Column("id")}, nil
	}})
	checkErrorContains(t, streamError(t, onlyPass0, engine.Config{BatchSize: 2}), "transform fading dropped every row")

	last := c.stream(engine.Streaming{}, func(id int) int { return id / 80 })
	if steps, _ := newRankGroup(t, last, engine.Config{GlobalBatch: 2}, 2).run(3); !slices.Equal(flatten(steps), slices.Repeat([]int{80}, 6)) {
		t.Errorf("steps with a filter that keeps only row 80 = %v, want that row 6 times", steps)
	}
}

func TestStreamResumeDetectsChangedTransform(t *testing.T) {
	c := newCorpus(t, 1, 100, 100)
	other := func(id int) int { return 2 * (id % 2) }
	for _, length := range []int{0, 32} {
		of := func(copies func(int) int) *rankGroup {
			d := c.stream(engine.Streaming{Window: 30}, copies)
			if length > 0 {
				d = d.Pack(engine.Packing{Length: length})
			}
			return newRankGroup(t, d, engine.Config{GlobalBatch: 2}, 2)
		}
		_, at := of(keepAll).run(35)
		w := of(other)
		if err := w.resume(at); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		_, _, err := w.tryRun(1)
		checkErrorContains(t, err, "output of transform tokenize has changed", "part-00")
	}
}

// A resumed stream fails if its transform now returns different token values, even though the number and lengths of
// the rows are unchanged.
func TestStreamNoticesOtherTokens(t *testing.T) {
	c := newCorpus(t, 1, 50)
	of := func(token int32) *rankGroup {
		s := engine.Streaming{Transform: func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
			return []batch.Column{batch.Ragged("input_ids", slices.Repeat([][]int32{{1, token}}, rows.Len()))}, nil
		}}
		return newRankGroup(t, engine.Stream(c.dir, s).Pack(engine.Packing{Length: 4}), engine.Config{}, 1)
	}
	_, at := of(2).run(3)
	w := of(3)
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	_, _, err := w.tryRun(1)
	checkErrorContains(t, err, "engine_test.TestStreamNoticesOtherTokens", "has changed for the shuffle window")
}

func TestStreamResumeDetectsChangedFileList(t *testing.T) {
	line := []byte("{\"id\": 1, \"text\": \"1\"}\n")
	for text, change := range map[string]func(c *corpus){
		"part-003.jsonl.gz is missing":           func(c *corpus) { os.Remove(c.filePath(3)) },
		"part-002b.jsonl.gz is new":              func(c *corpus) { os.Link(c.filePath(2), c.dir+"/part-002b.jsonl.gz") },
		"added, starting with part-060.jsonl.gz": func(c *corpus) { c.writeFile(t, 60, line); c.writeFile(t, 61, line) },
		"with 60 files, and there are now 2": func(c *corpus) {
			for i := range 58 {
				os.Remove(c.filePath(i))
			}
		},
	} {
		c := newCorpus(t, 1, slices.Repeat([]int{5}, 60)...)
		d := c.stream(engine.Streaming{}, keepAll)
		_, at := newRankGroup(t, d, engine.Config{}, 1).runAndClose(2)
		change(c)
		checkErrorContains(t, newRankGroup(t, d, engine.Config{AllowChanges: true}, 1).resume(at), "file list", text)
	}
}

func TestStreamSkipsBadRowsAndMissingFiles(t *testing.T) {
	c := newCorpus(t, 1, 20, 20, 20, 20)
	c.writeFile(t, 4, []byte("{\"id\": 81, \"text\": \"81\"}\nnot JSON\n{\"id\": 82, \"text\": \"eighty-two\"}\n"))
	var skipped atomic.Int64
	of := func(skipBad int) engine.Dataset {
		opts := storage.Options{SkipBad: skipBad, Skipped: func(error) { skipped.Add(1) }}
		return c.stream(engine.Streaming{Options: opts, Window: 8}, keepAll)
	}
	checkErrorContains(t, streamError(t, of(0), engine.Config{}), "part-004")
	checkErrorContains(t, streamError(t, of(1), engine.Config{}), "part-004", "transform tokenize")

	skipped.Store(0)
	cfg := engine.Config{Order: "sequential", Prefetch: 1}
	w := newRankGroup(t, of(3), cfg, 1)
	first, at := w.run(3)
	os.Remove(c.filePath(2))
	rest, _ := w.run(2*61 - 3)
	left := slices.Concat(c.ids[:40], c.ids[60:], []int{81})
	if got := flatten(append(first, rest...)); !slices.Equal(got, slices.Concat(left, left)) || skipped.Load() != 3 {
		t.Errorf("reading reported %d skips and gave rows %v, want 3 skips and %v", skipped.Load(), got, slices.Concat(left, left))
	}
	checkErrorContains(t, newRankGroup(t, of(0), cfg, 1).resume(at), "part-002.jsonl.gz is missing", "Options.SkipBad")
	resumed := newRankGroup(t, of(3), cfg, 1)
	if err := resumed.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	if got, _ := resumed.run(len(rest)); !reflect.DeepEqual(got, rest) || !resumed.hasWarning("part-002") {
		t.Errorf("resuming without the lost file gave rows %v and warnings %q, want %v and a warning about part-002",
			got, resumed.warnings, rest)
	}
}

func TestStreamWarnsOfTooFewFiles(t *testing.T) {
	for _, c := range []struct {
		counts      []int
		lanes, size int
		want        string
	}{
		{[]int{50, 50, 50, 50}, 0, 4, ""},
		{[]int{50, 50, 1}, 0, 2, ""},
		{[]int{50}, 0, 4, "4 times its share"},
		{[]int{50, 50}, 4, 1, "instead of 4"},
		{[]int{90, 10}, 2, 1, "repeat after about 2"},
	} {
		w := newRankGroup(t, newCorpus(t, 1, c.counts...).stream(engine.Streaming{Lanes: c.lanes}, keepAll), engine.Config{GlobalBatch: 4}, c.size)
		w.run(1)
		if w.hasWarning(c.want) != (c.want != "") {
			t.Errorf("reading files of %v rows with %d lanes on %d ranks warned %q, want %q (empty means no warning)",
				c.counts, c.lanes, c.size, w.warnings, c.want)
		}
	}
}

func TestStreamWarnsIfUnevenFilterRepeatsRowsEarly(t *testing.T) {
	for _, uneven := range []bool{false, true} {
		keep := func(id int) int {
			if uneven && id < 250 {
				return 0
			}
			return 1
		}
		w := newRankGroup(t, newCorpus(t, 1, 300, 300).stream(engine.Streaming{}, keep), engine.Config{GlobalBatch: 16}, 1)
		w.run(50)
		if w.hasWarning("repeated long before") != uneven {
			t.Errorf("warnings after 50 steps = %q, want a warning about early repeats: %t", w.warnings, uneven)
		}
	}
}

func TestStreamRejectsIncompatibleCursors(t *testing.T) {
	c := newCorpus(t, 1, 40, 40)
	d, cfg := c.stream(engine.Streaming{}, keepAll), engine.Config{GlobalBatch: 4}
	_, at := newRankGroup(t, d, cfg, 1).run(3)
	for text, w := range map[string]*rankGroup{
		"seed":                     newRankGroup(t, d, engine.Config{GlobalBatch: 4, Seed: 1}, 1),
		"not shuffled":             newRankGroup(t, d, engine.Config{GlobalBatch: 4, Order: "sequential"}, 1),
		"windows of 9":             newRankGroup(t, c.stream(engine.Streaming{Window: 9}, keepAll), cfg, 1),
		"packing":                  newRankGroup(t, d.Pack(engine.Packing{Length: 9}), cfg, 1),
		"AllowChanges":             newRankGroup(t, c.stream(engine.Streaming{Length: 9}, keepAll), cfg, 1),
		"the current one does not": newRankGroup(t, filesDataset(c.dir), cfg, 1),
	} {
		checkErrorContains(t, w.resume(at), text)
	}
	w := newRankGroup(t, d, cfg, 1)
	for text, damage := range map[string]func(c *sampler.Cursor){
		"the saved dataset did not": func(c *sampler.Cursor) { c.Order = "keyed/1(80)" },
		"newer version":             func(c *sampler.Cursor) { c.Order = strings.Replace(c.Order, "/1", "/9", 1) },
		"corrupt":                   func(c *sampler.Cursor) { c.Order = c.Order[:30] },
		"unknown source or lane":    func(c *sampler.Cursor) { c.Bookmarks = "0:9.0.0.0.0.0.1.0" },
		"only has epoch 0":          func(c *sampler.Cursor) { c.Epoch = 1 },
	} {
		damaged := at
		damage(&damaged)
		checkErrorContains(t, w.resume(damaged), text)
	}
}

func FuzzStreamCursor(f *testing.F) {
	c := newCorpus(f, 1, 40, 40)
	d := engine.Mix([]engine.Dataset{c.stream(engine.Streaming{}, keepAll), c.stream(engine.Streaming{}, keepAll)}, []float64{1, 2}, 50)
	p := openDataset(f, d, engine.Config{GlobalBatch: 4, AllowChanges: true, Options: storage.Options{Warn: func(string) {}}})
	at := p.Cursor(batch.Step{})
	f.Add(at.Order, "0:1.0.0.0.0.0.1.0", 2, 3)
	f.Fuzz(func(t *testing.T, order, bookmarks string, epoch, step int) {
		c := at
		c.Order, c.Bookmarks, c.Epoch, c.Step = order, bookmarks, epoch, step
		epoch, skip, err := p.Resume(c)
		if err != nil {
			return
		}
		for step := range p.Plan().Epoch(epoch, skip) {
			again := p.Cursor(step)
			if _, _, err := p.Resume(again); err != nil || slices.Min(step.Samples) < 0 {
				t.Fatalf("Resume(%+v) after step %+v returned %v, want no error and no negative samples", again, step, err)
			}
			break
		}
	})
}

// A corrupt image counts toward SkipBad only once, even though its sample index differs in each pass over the stream.
func TestStreamCountsCorruptImageOnce(t *testing.T) {
	files := encodePNGs(t, 6)
	files[4] = files[4][:40]
	dir := t.TempDir()
	for i, file := range files {
		if err := os.WriteFile(fmt.Sprintf("%s/%d.png", dir, i), file, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	cfg := engine.Config{BatchSize: 3, Images: engine.Images{Height: 4, Width: 4}}
	var skipped []error
	cfg.SkipBad = 1
	cfg.Skipped = func(err error) { skipped = append(skipped, err) }
	for b, err := range openDataset(t, engine.Stream(dir, engine.Streaming{Length: 30}), cfg).Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatalf("Epoch failed: %v", err)
		}
		if len(b.Column("image").Data) != 3*4*4*3 {
			t.Fatalf("decoded image column %v has %d bytes, want %d", b.Column("image").Field, len(b.Column("image").Data), 3*4*4*3)
		}
	}
	if len(skipped) != 1 {
		t.Errorf("rows reported as skipped in 5 passes = %v, want exactly one", skipped)
	}
}

// With SkipBad, a stream resumes after files were deleted, and yields all rows of the remaining files. It doesn't
// matter which files were being read when the cursor was saved.
func TestStreamResumesAfterFilesAreDeleted(t *testing.T) {
	for _, lost := range [][]int{{0}, {1}, {2}, {3}, {0, 1, 2}, {1, 3, 5, 7, 8, 9, 10, 11}} {
		files := max(4, slices.Max(lost)+1)
		c := newCorpus(t, 0, slices.Repeat([]int{10}, files)...)
		d := c.stream(engine.Streaming{Options: storage.Options{SkipBad: len(lost)}, Window: 4}, keepAll)
		_, at := newRankGroup(t, d, engine.Config{GlobalBatch: 4}, 1).runAndClose(5)
		for _, i := range lost {
			os.Remove(c.filePath(i))
		}
		w := newRankGroup(t, d, engine.Config{GlobalBatch: 4}, 2)
		if err := w.resume(at); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		steps, _ := w.run(60)
		got := slices.Compact(slices.Sorted(slices.Values(flatten(steps))))
		// rowValues treats ID 0 as padding
		want := slices.DeleteFunc(c.ids, func(id int) bool { return id == 0 || slices.Contains(lost, id/10) })
		if !slices.Equal(got, want) {
			t.Errorf("rows read without the files %v = %v, want %v", lost, got, want)
		}
	}
}

func TestStreamResumeDetectsChangedFileContents(t *testing.T) {
	c := newCorpus(t, 1, 20)
	d := engine.Stream(c.dir, engine.Streaming{})
	_, at := newRankGroup(t, d, engine.Config{}, 1).run(5)
	whole := openDataset(t, d, engine.Config{Options: storage.Options{Whole: true}})
	if _, _, err := whole.Resume(at); err != nil {
		t.Fatalf("Resume failed: %v", err)
	}
	for _, err := range whole.Epoch(t.Context(), 0, 5) {
		if err != nil {
			t.Errorf("reading after resuming with Options.Whole returned %v, want no error", err)
		}
		break
	}
	transformed := newRankGroup(t, c.stream(engine.Streaming{}, keepAll), engine.Config{}, 1)
	if err := transformed.resume(whole.Cursor(batch.Step{Index: 5})); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	_, _, err := transformed.tryRun(1)
	checkErrorContains(t, err, "has changed for the shuffle window")

	os.Rename(newCorpus(t, 51, 20).filePath(0), c.filePath(0))
	w := newRankGroup(t, d, engine.Config{}, 1)
	checkErrorContains(t, w.resume(at), "the contents or the order of the files differ", "Config.AllowChanges")

	at.Order = fingerprint.Trim(at.Order) // as if the fingerprint had missed the change
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	_, _, err = w.tryRun(1)
	checkErrorContains(t, err, "part-000", "changed since they were last read")
}

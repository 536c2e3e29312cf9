package combinations

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/pipeline/results"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// This file states the expected results of combinations that the random cases reach rarely, or accept in several forms.

// ownRows returns a custom dataset. The leaves 1, 4 and 5 have 2, 5 and 7 rows.
func ownRows(leaf int) pipeline.Dataset { return pipeline.Own("own", customData{leaf: leaf}) }

func weightedRows() pipeline.Dataset { return ownRows(5).Weighted(slices.Repeat([]float64{1}, 7), 0) }

func mixedRows() pipeline.Dataset {
	return pipeline.Mix([]pipeline.Dataset{ownRows(1), ownRows(5)}, []float64{1, 1}, 0)
}

// warnings collects the messages of Options.Warn.
type warnings struct {
	mu       sync.Mutex
	messages []string
}

func (w *warnings) add(message string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.messages = append(w.messages, message)
}

func openForTest(t *testing.T, d pipeline.Dataset, cfg pipeline.Config) *pipeline.Pipeline {
	t.Helper()
	cfg.GlobalBatch = 2
	if cfg.Cache == "" {
		cfg.Cache = t.TempDir()
	}
	if cfg.Warn == nil {
		cfg.Warn = func(string) {}
	}
	p, err := d.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

func countRows(p *pipeline.Pipeline) (rows int, err error) {
	for b, err := range p.Epoch(context.Background(), 0, 0) {
		if err != nil {
			return rows, err
		}
		rows += b.Rows()
	}
	return rows, nil
}

func writeSamples(t *testing.T, p *pipeline.Pipeline) error {
	samples := func(_ context.Context, b *batch.Batch) ([]int, error) { return slices.Clone(b.Samples), nil }
	return results.Write(t.Context(), t.TempDir(), p, results.Config{}, samples)
}

func withSampler(order sampler.Order, err error) pipeline.Config {
	return pipeline.Config{Sampler: func([]int) (sampler.Order, error) { return order, err }}
}

func TestWriteRefusesDrawnRowsBehindOtherOperations(t *testing.T) {
	withoutRepeats := pipeline.Mix([]pipeline.Dataset{ownRows(1), ownRows(5)}, []float64{1, 1}, 4)
	most, _ := withoutRepeats.Split(0.8, 0, nil)
	for name, p := range map[string]*pipeline.Pipeline{
		"Bucket":        openForTest(t, weightedRows().Bucket(20, ""), pipeline.Config{}),
		"Split":         openForTest(t, most, pipeline.Config{}),
		"Concat":        openForTest(t, pipeline.Concat(ownRows(4), most), pipeline.Config{}),
		"Sampler":       openForTest(t, mixedRows(), withSampler(sampler.Sequential(9), nil)),
		"Config.Select": openForTest(t, mixedRows(), pipeline.Config{Select: []int{0, 1, 2, 3, 4, 5, 6}}),
		"short Sampler": openForTest(t, ownRows(5), withSampler(sampler.Sequential(4), nil)),
	} {
		if err := writeSamples(t, p); err == nil || !strings.Contains(err.Error(), "repeats or omits rows") {
			t.Errorf("%s: Write returned %v, want an error about repeated rows", name, err)
		}
	}
	plain := pipeline.Concat(ownRows(1), ownRows(5)).Select([]int{0, 1, 3, 7}).Bucket(20, "")
	if err := writeSamples(t, openForTest(t, plain, pipeline.Config{})); err != nil {
		t.Errorf("Write refused rows that occur once: %v", err)
	}
}

func TestConsumedUsesTheLengthOfTheSampler(t *testing.T) {
	afterTwoEpochs := func(cfg pipeline.Config) ([]pipeline.Consumption, error) {
		p := openForTest(t, mixedRows(), cfg)
		return pipeline.Consumed(p.Cursor(batch.Step{Epoch: 1, Index: p.Steps() - 1}))
	}
	if got, err := afterTwoEpochs(withSampler(sampler.Shuffled(4), nil)); err != nil || len(got) != 1 || got[0].Rows != 8 {
		t.Errorf("after two epochs of 4 rows, Consumed = %+v, %v", got, err)
	}
	if got, err := afterTwoEpochs(withSampler(sampler.Subset(sampler.Shuffled(2), []int{1, 5}))); err == nil {
		t.Errorf("Consumed = %+v for an order whose length the cursor lacks, want an error", got)
	}
}

func TestRefusedChangeOfWeightsNamesItsCause(t *testing.T) {
	open := func(order string, weights ...float64) *pipeline.Pipeline {
		mixture := pipeline.Mix([]pipeline.Dataset{ownRows(4), weightedRows()}, weights, 12)
		return openForTest(t, mixture, pipeline.Config{Order: order, AllowChanges: true})
	}
	for _, c := range []struct {
		saved, resumed *pipeline.Pipeline
		want           string
	}{
		{open("streaming:auto", 1, 1), open("streaming:auto", 0, 1), "only weighted sources"},
		{open("streaming:auto", 0, 1), open("streaming:auto", 1, 1), "only weighted sources"},
	} {
		if _, _, err := c.resumed.Resume(c.saved.Cursor(batch.Step{})); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Resume returned %v, want an error that contains %q", err, c.want)
		}
	}
}

// badImages returns a directory of the 11 images of leaf 7, and the number of corrupt ones.
func badImages(t *testing.T) (dir string, corrupt int) {
	var docs []doc
	for _, id := range leafIDs(7) {
		if docs = append(docs, document(id)); isCorruptImage(id) {
			corrupt++
		}
	}
	dir = t.TempDir()
	writeImages(dir, docs, true)
	return dir, corrupt
}

func TestSkipBadOfASourceCoversOnlyItsOwnRows(t *testing.T) {
	dir, corrupt := badImages(t)
	source := func(limit int) pipeline.Dataset { return pipeline.Files(dir, shards.Options{SkipBad: limit}) }
	imageConfig := func(sharedLimit int) pipeline.Config {
		return pipeline.Config{Images: pipeline.Images{Height: imageSize, Width: imageSize}, Options: shards.Options{SkipBad: sharedLimit, Nulls: true}}
	}
	for _, c := range []struct {
		name        string
		data        pipeline.Dataset
		sharedLimit int
		wantErr     string
	}{
		{"enough", source(corrupt), 0, ""},
		{"too few", source(corrupt - 1), 0, "too many bad samples"},
		{"a higher shared limit", source(1), corrupt, ""},
		{"a limit for each source", pipeline.Concat(source(corrupt), source(corrupt)), 0, ""},
		{"one source without a limit", pipeline.Concat(source(100), source(0)), 0, "Config.SkipBad"},
		{"the shared limit for the other source", pipeline.Concat(source(100), source(0)), corrupt, ""},
		{"one shared limit for both", pipeline.Concat(source(0), source(0)), corrupt, "too many bad samples"},
	} {
		p := openForTest(t, c.data, imageConfig(c.sharedLimit))
		rows, err := countRows(p)
		if c.wantErr == "" && (err != nil || rows != p.Len()) || c.wantErr != "" && (err == nil || !strings.Contains(err.Error(), c.wantErr)) {
			t.Errorf("%s: got %d of %d rows and %v, want the error %q", c.name, rows, p.Len(), err, c.wantErr)
		}
	}
	cfg := imageConfig(0)
	if err := writeSamples(t, openForTest(t, source(100), cfg)); err == nil || !strings.Contains(err.Error(), "replaces bad rows") {
		t.Errorf("Write returned %v for replaced rows", err)
	}
	cfg.DropBad = true
	if rows, err := countRows(openForTest(t, source(100), cfg)); err != nil || rows != 11-corrupt {
		t.Errorf("with DropBad, got %d rows and %v, want %d rows", rows, err, 11-corrupt)
	}
}

func TestSkippedOfThePipelineTakesPrecedence(t *testing.T) {
	dir, corrupt := badImages(t)
	for _, sourceLimit := range []int{0, 2000} {
		for _, hasSharedCallback := range []bool{false, true} {
			var ofSource, shared warnings
			source := pipeline.Files(dir, shards.Options{SkipBad: sourceLimit, Skipped: func(err error) { ofSource.add(err.Error()) }})
			cfg := pipeline.Config{Images: pipeline.Images{Height: 2, Width: 2}, Options: shards.Options{SkipBad: 1000, Nulls: true}}
			receiver, other := &ofSource, &shared
			if hasSharedCallback {
				cfg.Skipped = func(err error) { shared.add(err.Error()) }
				receiver, other = other, receiver
			}
			if _, err := countRows(openForTest(t, source, cfg)); err != nil || len(receiver.messages) != corrupt || len(other.messages) != 0 {
				t.Errorf("limit %d, shared callback %v: got %v, with %q for the source and %q for the pipeline",
					sourceLimit, hasSharedCallback, err, ofSource.messages, shared.messages)
			}
		}
	}
}

func TestEachBadRowCausesOneWarning(t *testing.T) {
	images, corrupt := badImages(t)
	torn, cache := t.TempDir(), t.TempDir()
	writeFile(torn, "a.jsonl", fileWriters["torn"].encode([]doc{document(100), document(101)}))
	tornRows := pipeline.Files(torn, shards.Options{SkipBad: 5, Columns: []string{"input_ids"}})
	for _, c := range []struct {
		name string
		data pipeline.Dataset
		cfg  pipeline.Config
		want int
	}{
		{"images", pipeline.Files(images, shards.Options{SkipBad: 9, Nulls: true}), pipeline.Config{Images: pipeline.Images{Height: 2, Width: 2}}, corrupt},
		{"a malformed row", tornRows.Pack(pipeline.Packing{Length: 16}), pipeline.Config{Options: shards.Options{Cache: cache}}, 1},
		{"the same row from the cache", tornRows, pipeline.Config{Options: shards.Options{Cache: cache}}, 1},
		{"a stream", pipeline.Stream(torn, pipeline.Streaming{Length: 8}), pipeline.Config{Options: shards.Options{SkipBad: 5, Nulls: true}}, 1},
		{"a callback", tornRows, pipeline.Config{Options: shards.Options{Skipped: func(error) {}}}, 0},
	} {
		var got warnings
		c.cfg.Warn = got.add
		p := openForTest(t, c.data, c.cfg)
		_, err := countRows(p)
		p.Close()
		skips := slices.DeleteFunc(got.messages, func(message string) bool { return !strings.Contains(message, "skipping") })
		if err != nil || len(skips) != c.want {
			t.Errorf("%s: got %v and the warnings %q, want %d", c.name, err, skips, c.want)
		}
	}
}

func TestStreamWithOnlyBadRowsEnds(t *testing.T) {
	dir := t.TempDir()
	writeShards(filepath.Join(dir, "table"), []doc{document(100), document(102), document(103)}, 3)
	rejectAll := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		return nil, &batch.SampleError{Sample: b.Samples[0], Err: errors.New("unusable")}
	}
	cfg := pipeline.Config{Transform: rejectAll, Options: shards.Options{SkipBad: 1000}}
	_, err := countRows(openForTest(t, pipeline.Stream(dir, pipeline.Streaming{Length: 8}), cfg))
	if err == nil || !strings.Contains(err.Error(), "no readable samples remain") {
		t.Errorf("got %v, want an error that says that no sample is readable", err)
	}
}

func TestReplacementFitsItsBucketAfterPadding(t *testing.T) {
	opts := shards.Options{Cache: t.TempDir(), PadMultiple: 4, SkipBad: 1000, Warn: func(string) {}}
	for limit := 12; limit <= 30; limit++ {
		data := pipeline.Own("own", customData{leaf: 11, bad: 3}).Bucket(limit, "input_ids")
		p, err := data.Open(t.Context(), pipeline.Config{GlobalBatch: 1, Options: opts})
		if err != nil {
			t.Fatal(err)
		}
		for b, err := range p.Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			if length := b.Column("input_ids").Shape[0]; b.Rows()*length > limit {
				t.Errorf("a batch has %d rows of %d tokens, want at most %d tokens", b.Rows(), length, limit)
			}
		}
		p.Close()
	}
}

// A cursor with another number of lanes gives the stream's sample numbers to other rows.
func TestResumeForgetsBadSampleNumbersOfStreams(t *testing.T) {
	root = t.TempDir()
	writeFiles()
	c := Case{Data: &Node{Op: "pack", Inputs: []*Node{{Op: "streamshards", Leaf: 9}}}, BadTransform: 2,
		Launches: []Launch{{}, {Global: 2, Warm: -3}}}
	if outcome := check(c); outcome != nil {
		t.Errorf("%+v", outcome)
	}
}

// A cursor that renumbers a stream's rows leaves the numbers of a mixture's other sources as they are.
func TestResumeCountsBadRowsOfOtherSourcesOnce(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "table")
	writeShards(dir, []doc{document(100), document(101), document(102), document(103)}, 1)
	stream := pipeline.Stream(dir, pipeline.Streaming{})
	data := pipeline.Mix([]pipeline.Dataset{stream, pipeline.Own("own", customData{leaf: 11, bad: 3})}, []float64{1, 1}, 400)
	var numSkipped atomic.Int64
	opts := shards.Options{Cache: t.TempDir(), SkipBad: 1000, Warn: func(string) {}, Skipped: func(error) { numSkipped.Add(1) }}
	opts.Columns = []string{"id", "input_ids"}
	saver, err := data.Open(t.Context(), pipeline.Config{GlobalBatch: 8, Options: opts})
	must(err)
	defer saver.Close()

	p := openForTest(t, data, pipeline.Config{Options: opts})
	_, err = countRows(p)
	must(err)
	before := numSkipped.Load()
	for _, err := range p.From(t.Context(), saver.Cursor(batch.Step{}), 1) {
		must(err)
	}
	if after := numSkipped.Load(); before == 0 || after != before {
		t.Errorf("%d rows were skipped before Resume and %d after it, want equal numbers above 0", before, after)
	}
}

package engine_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

// seededData is a custom dataset whose rows are generated from a seed. If change is not nil, Read passes each batch
// through it.
type seededData struct {
	seed, rows int
	change     func(*batch.Batch) (*batch.Batch, error)
}

func (d seededData) Len() int { return d.rows }

func (d seededData) columns(samples []int) []batch.Column {
	var ids []int
	var odd []bool
	var texts []string
	var tokens, labels [][]int
	var seconds []float32
	var marks [][]bool
	for _, sample := range samples {
		random := sampler.Rand(uint64(d.seed), 0, sample)
		row := random.Perm(random.IntN(20))
		ids = append(ids, 1000*d.seed+sample)
		odd = append(odd, sample%2 == 1)
		texts = append(texts, strings.Repeat("é", random.IntN(4)))
		tokens = append(tokens, row)
		labels = append(labels, random.Perm(len(row)))
		seconds = append(seconds, float32(len(row))/4)
		marked := make([]bool, len(row))
		for i, token := range row {
			marked[i] = token%3 > 0
		}
		marks = append(marks, marked)
	}
	return []batch.Column{
		batch.Values("id", ids), batch.Values("odd", odd), batch.Strings("text", texts),
		batch.Ragged("input_ids", tokens), batch.Ragged("labels", labels), batch.Values("seconds", seconds),
		batch.Ragged("marks", marks),
	}
}

func (d seededData) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	b, err := batch.From(step, d.columns(step.Samples)...)
	if err != nil || d.change == nil {
		return b, err
	}
	return d.change(b)
}

func (d seededData) name() string { return fmt.Sprint("notes", d.seed) }

func (d seededData) dataset() engine.Dataset { return engine.Own(d.name(), d) }

// writeShard writes all rows to a single shard file, and returns the file's directory.
func (d seededData) writeShard(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), d.name())
	w, err := write.Create(dir, write.WriterConfig{Kinds: map[string]string{"text": "string", "odd": "bool", "marks": "bool"}})
	if err != nil {
		t.Fatal(err)
	}
	all := make([]int, d.rows)
	for i := range all {
		all[i] = i
	}
	if err := errors.Join(w.Write(d.columns(all)...), w.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

// recordedStep contains a batch formatted as text, and the cursor after that batch.
type recordedStep struct {
	text   string
	cursor sampler.Cursor
}

// recordRun resumes data from a cursor, and records every step until the end of epoch 1.
func recordRun(t *testing.T, data engine.Dataset, cfg engine.Config, from sampler.Cursor) (steps []recordedStep) {
	t.Helper()
	p, err := data.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	epoch, skip, err := p.Resume(from)
	if err != nil {
		t.Fatal(err)
	}
	for b, err := range p.Epochs(t.Context(), epoch, skip, 2) {
		if err != nil {
			t.Fatal(err)
		}
		text := fmt.Sprint(b.Step, b.Sources)
		for _, f := range b.Layout.Fields() {
			text += fmt.Sprintf("\n%v %v %x", f, b.Column(f.Name).Offsets, b.Column(f.Name).Data)
		}
		for _, origin := range slices.Concat(b.Origins...) {
			text += fmt.Sprint(" ", origin.Source, origin.SourceName, origin.Row)
		}
		steps = append(steps, recordedStep{text, p.Cursor(b.Step)})
	}
	return steps
}

func checkSameSteps(t *testing.T, label string, got, want []recordedStep) {
	t.Helper()
	if len(got) != len(want) || len(want) == 0 {
		t.Fatalf("%s: %d steps, want %d", label, len(got), len(want))
	}
	for i, step := range got {
		a, b := step.cursor, want[i].cursor
		if step.text != want[i].text || a.Epoch != b.Epoch || a.Step != b.Step {
			t.Fatalf("%s: step %d is\n%v\nwant\n%v", label, i, step, want[i])
		}
	}
}

func TestCustomDataYieldsSameBatchesAsFile(t *testing.T) {
	type set = engine.Dataset
	const rows = 47
	numbers := make([]float64, rows)
	for i := range numbers {
		numbers[i] = float64(i % 5)
	}
	split := func(d set) set { _, rest := d.Split(0.3, 1, nil); return rest }
	mix := func(a, b set) set { return engine.Mix([]set{a, b}, []float64{2, 1}, 0) }
	operations := map[string]func(a, b set) set{
		"all":          func(a, _ set) set { return a },
		"select":       func(a, _ set) set { return a.Select([]int{40, 3, 3, 9, 21, 22, 0, 46}) },
		"split":        func(a, _ set) set { return split(a) },
		"split shards": func(a, _ set) set { some, _ := a.SplitShards(0.5, 1, []int{10, 12, 13, 12}); return some },
		"weighted":     func(a, _ set) set { return a.Weighted(numbers, 30) },
		"concat":       func(a, b set) set { return engine.Concat(a, b) },
		"split concat": func(a, b set) set { return split(engine.Concat(a, b)) },
		"mix":          func(a, b set) set { return mix(split(a), b) },
		"mix named": func(a, b set) set {
			return engine.MixNamed([]engine.Source{{Name: "a", Data: a, Weight: 1}, {Name: "b", Data: b, Weight: 3}}, 40)
		},
	}
	groupings := map[string]func(set) set{
		"rows":     func(d set) set { return d },
		"padded":   func(d set) set { return d },
		"best fit": func(d set) set { return d.Pack(engine.Packing{Length: 12}) },
		"joined":   func(d set) set { return d.Pack(engine.Packing{Length: 12, Strategy: "concat", Flatten: true}) },
		"keeping": func(d set) set {
			return d.Pack(engine.Packing{Length: 16, Keep: engine.Keep("id"), TooLong: "drop"})
		},
		"bucket":    func(d set) set { return d.Bucket(24, "") },
		"bucket by": func(d set) set { return d.BucketBy(engine.Bucketing{Size: 6, Column: "seconds"}) },
	}
	first, second := seededData{seed: 1, rows: rows}, seededData{seed: 2, rows: 31}
	firstFile, secondFile := engine.Files(first.writeShard(t), storage.Options{}), engine.Files(second.writeShard(t), storage.Options{})
	cache := t.TempDir()
	triesAll := long.Pick(t, !long.ShortOnWindows(), false)
	for i, operation := range slices.Sorted(maps.Keys(operations)) {
		for k, grouping := range slices.Sorted(maps.Keys(groupings)) {
			if !triesAll && (i+k)%len(groupings) != 0 { // still covers every operation and every grouping
				continue
			}
			t.Run(operation+", "+grouping, func(t *testing.T) {
				random := rand.New(rand.NewPCG(uint64(i), uint64(k)))
				build := func(a, b set) set {
					d := operations[operation](a, b)
					if operation == "weighted" && grouping != "rows" && grouping != "padded" { // all epochs use one draw
						d = d.Select(indicesBelow(30))
					}
					return groupings[grouping](d)
				}
				files, own, both := build(firstFile, secondFile), build(first.dataset(), second.dataset()), build(first.dataset(), secondFile)

				cfg := engine.Config{GlobalBatch: 4, World: 1 + (i+k)%4, Seed: random.Uint64(), Origins: true}
				cfg.Order = []string{"shuffled", "sequential", "torch"}[random.IntN(3)]
				cfg.Options = storage.Options{Cache: cache, MaxLength: 15 * random.IntN(2), Warn: func(string) {}}
				if grouping == "keeping" { // Packing.Keep can't be combined with MaxLength
					cfg.MaxLength = 0
				}
				if grouping == "padded" {
					cfg.Columns, cfg.Pad = []string{"labels", "input_ids", "marks", "id"}, map[string]float64{"input_ids": -1, "marks": 1}
				}
				var saved sampler.Cursor
				for cfg.Rank = range cfg.World {
					want := recordRun(t, files, cfg, sampler.Cursor{})
					checkSameSteps(t, "own data and a file", recordRun(t, both, cfg, sampler.Cursor{}), want)
					got := recordRun(t, own, cfg, sampler.Cursor{})
					checkSameSteps(t, "own data", got, want)
					saved = got[random.IntN(len(got)/2)].cursor
				}
				cfg.World = 1 + random.IntN(4)
				cfg.Rank = random.IntN(cfg.World)
				whole := recordRun(t, files, cfg, sampler.Cursor{})
				at := slices.IndexFunc(whole, func(s recordedStep) bool { return s.cursor.Epoch == saved.Epoch && s.cursor.Step == saved.Step })
				checkSameSteps(t, "resumed", recordRun(t, own, cfg, saved), whole[at+1:])
			})
		}
	}
}

func TestCustomDataCanBeMixedWithStream(t *testing.T) {
	data := seededData{seed: 1, rows: 40}
	other := engine.Stream(seededData{seed: 2, rows: 30}.writeShard(t), engine.Streaming{})
	mixed := func(d engine.Dataset) engine.Dataset {
		return engine.Mix([]engine.Dataset{d, other}, []float64{1, 1}, 40)
	}
	cfg := engine.Config{BatchSize: 4, Options: storage.Options{Cache: t.TempDir(), Warn: func(string) {}}}
	got := recordRun(t, mixed(data.dataset()), cfg, sampler.Cursor{})
	checkSameSteps(t, "own data", got, recordRun(t, mixed(engine.Files(data.writeShard(t), storage.Options{})), cfg, sampler.Cursor{}))
	checkSameSteps(t, "resumed", recordRun(t, mixed(data.dataset()), cfg, got[2].cursor), got[3:])
}

// If a custom dataset's contents change, but its name and row count don't, packing and bucketing must not reuse a
// plan from an earlier run with the same cache.
func TestModifiedCustomDataDoesNotReuseStalePlan(t *testing.T) {
	for _, group := range []func(engine.Dataset) engine.Dataset{
		func(d engine.Dataset) engine.Dataset { return d.Pack(engine.Packing{Length: 32}) },
		func(d engine.Dataset) engine.Dataset {
			return d.BucketBy(engine.Bucketing{Size: 8, Column: "seconds"})
		},
	} {
		run := func(seed int, cache string) []recordedStep {
			cfg := engine.Config{Options: storage.Options{Cache: cache}}
			return recordRun(t, group(engine.Own("notes", seededData{seed: seed, rows: 40})), cfg, sampler.Cursor{})
		}
		cache := t.TempDir()
		run(1, cache)
		checkSameSteps(t, "after a change", run(2, cache), run(2, t.TempDir()))
	}
}

func TestBadRowsInCustomDataAreSkippedUpToLimit(t *testing.T) {
	data := seededData{seed: 1, rows: 40, change: func(b *batch.Batch) (*batch.Batch, error) {
		if i := slices.IndexFunc(b.Samples, func(sample int) bool { return sample%10 == 0 }); i >= 0 {
			return nil, &batch.SampleError{Sample: b.Samples[i], Err: errors.New("damaged")}
		}
		return b, nil
	}}
	after := engine.Concat(seededData{seed: 2, rows: 7}.dataset(), data.dataset())
	for _, d := range []engine.Dataset{after, after.Bucket(40, ""), after.Pack(engine.Packing{Length: 32})} {
		reports := make(chan string, 100)
		opts := storage.Options{Cache: t.TempDir(), SkipBad: 4, Warn: func(m string) { reports <- m }, Skipped: func(err error) { reports <- err.Error() }}
		recordRun(t, d, engine.Config{Options: opts}, sampler.Cursor{})
		if len(reports) < 4 {
			t.Errorf("4 rows are bad, and %d were reported", len(reports))
		}
	}
	_, err := after.Bucket(40, "").Open(t.Context(), engine.Config{Options: storage.Options{Cache: t.TempDir(), SkipBad: 3, Warn: func(string) {}}})
	if err == nil || !strings.Contains(err.Error(), "SkipBad") {
		t.Errorf("Open with SkipBad 3 and 4 bad rows returned %v, want an error that names SkipBad", err)
	}
}

func TestCustomDataContractViolationsAreReported(t *testing.T) {
	for words, change := range map[string]func(*batch.Batch) (*batch.Batch, error){
		"all requested samples in order": func(b *batch.Batch) (*batch.Batch, error) { slices.Reverse(b.Samples); return b, nil },
		"the same columns in every batch": func(b *batch.Batch) (*batch.Batch, error) {
			return batch.From(b.Step, batch.Values(fmt.Sprint(b.Rows()), b.Samples))
		},
		"use SetNull": func(b *batch.Batch) (*batch.Batch, error) {
			b.Nulls = map[string][]batch.Null{"id": make([]batch.Null, 1)}
			return b, nil
		},
		"no batch":         func(*batch.Batch) (*batch.Batch, error) { return nil, nil },
		"panicked: broken": func(*batch.Batch) (*batch.Batch, error) { panic("broken") },
	} {
		p, err := seededData{rows: 4, change: change}.dataset().Open(t.Context(), engine.Config{})
		if err == nil {
			_, err = p.Read(t.Context(), batch.Step{Samples: []int{1, 2}})
			p.Close()
		}
		if err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("the error is %v, want one with %q", err, words)
		}
	}
}

// A custom dataset yields the same buckets as a file with the same rows, even if it is so large that collecting its
// row lengths takes several reads.
func TestLargeCustomDataIsBucketedLikeFile(t *testing.T) {
	data := seededData{seed: 1, rows: 600}
	cfg := engine.Config{Options: storage.Options{Cache: t.TempDir()}}
	want := recordRun(t, engine.Files(data.writeShard(t), storage.Options{}).Bucket(400, ""), cfg, sampler.Cursor{})
	checkSameSteps(t, "own data", recordRun(t, data.dataset().Bucket(400, ""), cfg, sampler.Cursor{}), want)
}

func TestCustomDataPreservesNulls(t *testing.T) {
	data := seededData{rows: 4, change: func(b *batch.Batch) (*batch.Batch, error) {
		for row, sample := range b.Samples {
			b.SetNull("seconds", row, batch.Null{Row: sample == 2})
		}
		return b, nil
	}}
	for _, columns := range [][]string{nil, {"seconds"}} {
		p, err := data.dataset().Open(t.Context(), engine.Config{Options: storage.Options{Columns: columns}})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		b, err := p.Read(t.Context(), batch.Step{Samples: []int{3, 2}})
		if err != nil {
			t.Fatal(err)
		}
		if b.Null("seconds", 0).Any() || !b.Null("seconds", 1).Row {
			t.Errorf("columns %q: the nulls are %v, want one in row 1", columns, b.Nulls)
		}
		b.Release()
	}
}

func TestPadAndTruncateCustomBoolAndByteLists(t *testing.T) {
	data := seededData{rows: 2, change: func(b *batch.Batch) (*batch.Batch, error) {
		defer b.Release()
		var bools [][]bool
		var bytes [][]uint8
		for _, sample := range b.Samples {
			bools = append(bools, []bool{false, true, true, true}[:2+2*sample])
			bytes = append(bytes, []uint8{5, 6, 7, 8}[:2+2*sample])
		}
		return batch.From(b.Step, batch.Ragged("bools", bools), batch.Ragged("bytes", bytes))
	}}.dataset()
	for want, opts := range map[string]storage.Options{
		"[0 1 0 1 1] [5 6 5 6 7 8]":       {MaxLength: 3},
		"[0 1 0 0 1 1] [5 6 9 5 6 7]":     {MaxLength: 3, Pad: map[string]float64{"bools": 0, "bytes": 9}},
		"[0 1 0 0 0 1 1 1] [5 6 5 6 7 8]": {Pad: map[string]float64{"bools": 0}},
	} {
		p, err := data.Open(t.Context(), engine.Config{Options: opts})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		b, err := p.Read(t.Context(), batch.Step{Samples: []int{0, 1}})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(b.Column("bools").Data, b.Column("bytes").Data); got != want {
			t.Errorf("MaxLength %d, Pad %v: %s, want %s", opts.MaxLength, opts.Pad, got, want)
		}
		b.Release()
	}
}

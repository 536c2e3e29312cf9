package engine_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// textTokens returns the 3 to 40 tokens of a row. They are all different.
func textTokens(row int) []int64 {
	tokens := []int64{101}
	for k := range 1 + row*7%38 {
		tokens = append(tokens, int64(1000+row+k))
	}
	return append(tokens, 102)
}

func mapRows[T any](rows []int, value func(row int) T) (values []T) {
	for _, row := range rows {
		values = append(values, value(row))
	}
	return values
}

func rowsUpTo(n int) (rows []int) {
	for row := range n {
		rows = append(rows, row)
	}
	return rows
}

func padRight(tokens []int64, width int, pad int64) []int64 {
	return slices.Concat(tokens, slices.Repeat([]int64{pad}, width-len(tokens)))
}

// byTextLength buckets the n rows of d by the lengths of textTokens.
func byTextLength(d engine.Dataset, n int) engine.Dataset {
	lengths := mapRows(rowsUpTo(n), func(row int) float64 { return float64(len(textTokens(row))) })
	return d.BucketBy(engine.Bucketing{Size: 256, Lengths: lengths})
}

// writeTextLines returns the path of a JSON Lines file with n rows in the column "text".
func writeTextLines(t *testing.T, n int) string {
	path := filepath.Join(t.TempDir(), "texts.jsonl")
	if err := os.WriteFile(path, []byte(strings.Repeat(`{"text": "some words"}`+"\n", n)), 0o666); err != nil {
		t.Fatal(err)
	}
	return path
}

// tokenizedTexts simulates texts that are tokenized when they are read. It serves as Data or as a Transform.
type tokenizedTexts struct {
	rows   int
	tokens func(row int) []int64
	isBad  func(row int) bool // nil if all rows are good
	pause  time.Duration      // the duration of a read

	mu                             sync.Mutex
	rowsRead, running, mostRunning int
}

func (d *tokenizedTexts) Len() int { return d.rows }

func (d *tokenizedTexts) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	d.mu.Lock()
	d.rowsRead += len(step.Samples)
	d.running++
	d.mostRunning = max(d.mostRunning, d.running)
	d.mu.Unlock()
	time.Sleep(d.pause)
	d.mu.Lock()
	d.running--
	d.mu.Unlock()
	if d.isBad != nil {
		if err := errors.Join(sampleErrors(step.Samples, d.isBad)...); err != nil {
			return nil, err
		}
	}
	lengths := mapRows(step.Samples, func(row int) int { return len(d.tokens(row)) })
	return batch.From(step, batch.Ragged("input_ids", mapRows(step.Samples, d.tokens)), batch.Values("length", lengths))
}

// transformConfig returns a Config that tokenizes in its Transform, and pads with 0.
func (d *tokenizedTexts) transformConfig() engine.Config {
	return engine.Config{
		Transform: func(ctx context.Context, b *batch.Batch) (*batch.Batch, error) { return d.Read(ctx, b.Step) },
		Options:   storage.Options{Pad: map[string]float64{"input_ids": 0}},
	}
}

func TestBucketRejectsPaddedRows(t *testing.T) {
	const rows = 200
	for name, c := range map[string]struct {
		tokens func(row int) []int64
		want   string // a part of the error, or "" for none
	}{
		"right": {func(row int) []int64 { return padRight(textTokens(row), 128, 0) }, "128 tokens, and most end with repeats of token 0"},
		"left": {func(row int) []int64 {
			tokens := padRight(textTokens(row), 64, 50256)
			slices.Reverse(tokens)
			return tokens
		}, "64 tokens, and most begin with repeats of token 50256"},
		"one row per bucket": {func(row int) []int64 { return padRight(textTokens(row), 1024, 1) }, "token 1)"},
		"runs of one length": {func(int) []int64 { return padRight(textTokens(1), 32, 1) }, ""},
		"plain":              {textTokens, ""},
		"fixed suffix":       {func(row int) []int64 { return append(textTokens(row), 2, 2, 2, 2, 2) }, ""},
		"one token":          {func(int) []int64 { return make([]int64, 32) }, ""},
		"small vocabulary": {func(row int) []int64 {
			random := rand.New(rand.NewPCG(1, uint64(row)))
			return mapRows(rowsUpTo(32), func(int) int64 { return random.Int64N(4) })
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			check := func(source string, d engine.Dataset, cfg engine.Config) {
				cfg.Workers = 1
				cfg.Warn = func(message string) { t.Errorf("%s: got the warning %q", source, message) }
				p, err := d.Open(t.Context(), cfg)
				if err == nil {
					defer p.Close()
					if c.want != "" && cfg.Transform == nil {
						t.Errorf("%s: the padded rows opened", source)
					}
					err = firstError(t, p)
				}
				if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
					t.Errorf("%s: got the error %v, want %q", source, err, c.want)
				}
			}
			texts := &tokenizedTexts{rows: rows, tokens: c.tokens}
			own := engine.Own("texts", texts)
			plain := engine.Own("plain", &tokenizedTexts{rows: rows, tokens: textTokens})
			files := filesDataset(writeShards(t, batch.Ragged("input_ids", mapRows(rowsUpTo(rows), c.tokens))))
			check("Own", own.Bucket(1024, ""), engine.Config{})
			check("Files", files.Bucket(1024, ""), engine.Config{})
			check("Mix", engine.Mix([]engine.Dataset{plain, own}, []float64{1, 1}, 0).Bucket(1024, ""), engine.Config{})
			check("Transform", byTextLength(filesDataset(writeTextLines(t, rows)), rows), texts.transformConfig())
		})
	}
}

func TestLateBucketThatResemblesPaddingIsAccepted(t *testing.T) {
	const rows = 102
	texts := &tokenizedTexts{rows: rows, tokens: func(row int) []int64 {
		if row >= 100 { // the last bucket
			return padRight(make([]int64, row-90), 32, 7)
		}
		return make([]int64, 40)
	}}
	lengths := mapRows(rowsUpTo(rows), func(row int) float64 { return float64(len(texts.tokens(row))) })
	cfg := texts.transformConfig()
	cfg.BatchSize, cfg.Workers, cfg.Order = 1, 1, "sequential"
	p := openDataset(t, filesDataset(writeTextLines(t, rows)).BucketBy(engine.Bucketing{Size: 64, Lengths: lengths}), cfg)
	var last []int
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		last = slices.Sorted(slices.Values(b.Samples))
	}
	if !slices.Equal(last, []int{100, 101}) {
		t.Errorf("the last bucket has the rows %v, want [100 101]", last)
	}
}

// measuringOperations has the operations that measure custom data during Open.
var measuringOperations = map[string]func(engine.Dataset) engine.Dataset{
	"Bucket":        func(d engine.Dataset) engine.Dataset { return d.Bucket(1024, "") },
	"length column": func(d engine.Dataset) engine.Dataset { return d.Bucket(1024, "length") },
	"Pack":          func(d engine.Dataset) engine.Dataset { return d.Pack(engine.Packing{Length: 64}) },
}

func TestMeasuringUsesAllJoinedErrors(t *testing.T) {
	for name, group := range measuringOperations {
		texts := &tokenizedTexts{rows: 2048, tokens: textTokens, isBad: func(row int) bool { return row%20 == 7 }}
		const badRows = 103
		openDataset(t, group(engine.Own("texts", texts)), engine.Config{Options: storage.Options{SkipBad: badRows, Warn: func(string) {}}})
		if texts.rowsRead > 4*texts.rows {
			t.Errorf("%s: Open read %d rows to measure %d", name, texts.rowsRead, texts.rows)
		}
	}
}

func TestMeasuringFollowsWorkers(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // the default must not fall to the number of cores
	for name, group := range measuringOperations {
		concurrentReads := func(workers, sources int) int {
			texts := &tokenizedTexts{rows: 4096, tokens: textTokens, pause: time.Second}
			d := engine.Own("texts", texts)
			if sources > 1 {
				d = engine.Mix(slices.Repeat([]engine.Dataset{d}, sources), slices.Repeat([]float64{1}, sources), 0)
			}
			synctest.Test(t, func(t *testing.T) {
				openDataset(t, group(d), engine.Config{Workers: workers, Options: storage.Options{Warn: func(string) {}}})
			})
			return texts.mostRunning
		}
		for _, c := range []struct{ workers, sources int }{{1, 1}, {12, 1}, {2, 3}} {
			if got := concurrentReads(c.workers, c.sources); got != c.workers {
				t.Errorf("%s with %+v: got %d concurrent reads", name, c, got)
			}
		}
		if got := concurrentReads(0, 1); got < 4 {
			t.Errorf("%s: got %d concurrent reads by default, want at least 4", name, got)
		}
	}
}

// checkEachRowOnce checks that the ranks together drop each bad row once, and deliver each other row once.
// It returns the number of batches without rows.
func checkEachRowOnce(t *testing.T, d engine.Dataset, cfg engine.Config, rows int, isBad func(int) bool) (emptyBatches int) {
	t.Helper()
	cfg.DropBad, cfg.SkipBad, cfg.Warn = true, rows, func(string) {}
	delivered, dropped := make([]int, rows), make([]int, rows)
	for cfg.Rank = range cfg.World {
		for b, err := range openDataset(t, d, cfg).Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			if b.Column("attention_mask").Rows == 0 {
				emptyBatches++
			}
			tokens := b.Column("input_ids")
			for i, row := range b.Samples[:b.Rows()] {
				delivered[row]++
				if got := batch.View[int64](tokens.Row(i)); !slices.Equal(got, padRight(textTokens(row), len(got), 0)) {
					t.Fatalf("row %d has the tokens %v", row, got)
				}
			}
			for _, bad := range b.Dropped {
				dropped[bad.Sample]++
			}
		}
	}
	for row := range rows {
		if delivered[row]+dropped[row] != 1 || isBad(row) != (dropped[row] == 1) {
			t.Fatalf("row %d was delivered %d times and dropped %d times", row, delivered[row], dropped[row])
		}
	}
	return emptyBatches
}

func TestDropBadFromBuckets(t *testing.T) {
	const rows = 300
	isBad := func(row int) bool { return row%20 == 7 || len(textTokens(row)) > 34 } // some buckets have only bad rows
	texts := &tokenizedTexts{rows: rows, tokens: textTokens, isBad: isBad}
	files := byTextLength(filesDataset(writeTextLines(t, rows)), rows)
	for _, order := range []string{"sequential", "shuffled"} {
		for _, world := range []int{1, 3} {
			own := engine.Own("texts", texts).Bucket(256, "")
			checkEachRowOnce(t, own, engine.Config{Order: order, World: world, BatchSize: 2}, rows, isBad)

			cfg := texts.transformConfig()
			cfg.Order, cfg.World = order, world
			if checkEachRowOnce(t, files, cfg, rows, isBad) == 0 {
				t.Error("no batch is empty")
			}
		}
	}
}

func TestDropBadFromBucketsWithMissingShard(t *testing.T) {
	dir := writeIDShards(t)
	files, _ := filepath.Glob(filepath.Join(dir, "*.arrow"))
	if err := os.Remove(files[1]); err != nil {
		t.Fatal(err)
	}
	cfg := (&tokenizedTexts{tokens: textTokens}).transformConfig()
	cfg.World = 2
	checkEachRowOnce(t, byTextLength(filesDataset(dir), 11), cfg, 11, func(row int) bool { return row/4 == 1 })
}

func TestBucketResumeNamesChangedGlobalBatch(t *testing.T) {
	d := engine.Own("texts", &tokenizedTexts{rows: 300, tokens: textTokens}).Bucket(256, "")
	saved := openDataset(t, d, engine.Config{GlobalBatch: 2}).Cursor(batch.Step{Index: 2})
	_, _, err := openDataset(t, d, engine.Config{GlobalBatch: 3}).Resume(saved)
	checkErrorContains(t, err, "global batch size 2", "is 3", "middle of an epoch")
	if strings.Contains(err.Error(), "different dataset") {
		t.Errorf("the error blames the dataset: %v", err)
	}
}

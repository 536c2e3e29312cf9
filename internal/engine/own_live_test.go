package engine_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
)

// postTable is a custom dataset that simulates a live database table with 300 rows. Read calls the function for each
// row, so that a test can change the row's length or inject an error.
type postTable func(row int) (more int, err error)

func (postTable) Len() int { return 300 }

func (d postTable) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var tokens [][]int
	var sizes []int
	for _, row := range step.Samples {
		more, err := d(row)
		if err != nil {
			return nil, err
		}
		size := 4 + row%11 + more
		sizes = append(sizes, size)
		tokens = append(tokens, slices.Repeat([]int{row}, size))
	}
	return batch.From(step, batch.Ragged("input_ids", tokens), batch.Ragged("labels", tokens), batch.Values("size", sizes))
}

func (d postTable) dataset() engine.Dataset { return engine.Own("posts", d) }

var errNoPost = errors.New("no such post")

// postsWithMissingRows returns a dataset in which reading any of the given rows fails with errNoPost.
func postsWithMissingRows(missing ...int) postTable {
	return func(row int) (int, error) {
		if slices.Contains(missing, row) {
			return 0, &batch.SampleError{Sample: row, Err: errNoPost}
		}
		return 0, nil
	}
}

// forEachDatasetView runs f as a subtest for each combination of a row selection (such as Split) and a grouping (such
// as Pack). Every selection includes rows 12 and 47. Row 47 has 7 tokens.
func forEachDatasetView(t *testing.T, f func(t *testing.T, grouping string, view func(engine.Dataset) engine.Dataset)) {
	type set = engine.Dataset
	other := engine.Own("other", postsWithMissingRows()).Select([]int{1, 2, 3, 4, 5})
	few := func(d set) set { return d.Select([]int{90, 47, 12, 47, 299}) }
	split := func(d set, seed uint64) set { some, _ := d.Split(0.9, seed, nil); return some }
	selections := map[string]func(set) set{
		"all":          func(d set) set { return d },
		"select":       few,
		"concat":       func(d set) set { return engine.Concat(other, split(d, 3)) },
		"split concat": func(d set) set { return split(engine.Concat(other, d), 2) },
		"mix":          func(d set) set { return engine.Mix([]set{other, few(d)}, []float64{1, 1}, 40) },
	}
	groupings := map[string]func(set) set{
		"rows":         func(d set) set { return d },
		"pack":         func(d set) set { return d.Pack(engine.Packing{Length: 32}) },
		"pack joined":  func(d set) set { return d.Pack(engine.Packing{Length: 32, Strategy: "concat"}) },
		"pack keeping": func(d set) set { return d.Pack(engine.Packing{Length: 32, Keep: engine.Keep("size")}) },
		"bucket":       func(d set) set { return d.Bucket(32, "") },
		"bucket by":    func(d set) set { return d.BucketBy(engine.Bucketing{Size: 32, Column: "size"}) },
	}
	for selection, pick := range selections {
		for grouping, group := range groupings {
			t.Run(selection+", "+grouping, func(t *testing.T) {
				f(t, grouping, func(d set) set { return group(pick(d)) })
			})
		}
	}
}

// postsResult contains the results that readPosts collected during one epoch.
type postsResult struct {
	err      error
	warnings string
	skipped  []error
	rows     map[int]bool // the rows that were delivered
	stats    engine.Stats
}

// readPosts opens d and reads one epoch. If afterOpen is not nil, it is called before the epoch starts.
func readPosts(t *testing.T, d engine.Dataset, cfg engine.Config, afterOpen func()) *postsResult {
	run := &postsResult{rows: map[int]bool{}}
	var mu sync.Mutex
	cfg.BatchSize, cfg.Origins = 16, true
	cfg.Skipped = func(err error) { run.skipped = append(run.skipped, err) }
	cfg.Warn = func(message string) {
		mu.Lock()
		defer mu.Unlock()
		run.warnings += message + "\n"
	}
	p, err := d.Open(t.Context(), cfg)
	if run.err = err; err != nil {
		return run
	}
	defer p.Close()
	if afterOpen != nil {
		afterOpen()
	}
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if run.err = err; err != nil {
			break
		}
		for _, origin := range slices.Concat(b.Origins...) {
			run.rows[origin.Row] = true
		}
	}
	run.stats = p.Stats()
	return run
}

// checkPostError checks that err wraps errNoPost and contains wantMessage.
func checkPostError(t *testing.T, err error, wantMessage string) {
	t.Helper()
	if !errors.Is(err, errNoPost) || !strings.Contains(err.Error(), wantMessage) {
		t.Errorf("the error is %v, want its cause and %q", err, wantMessage)
	}
}

func TestCustomDataErrorsIncludeSourceAndRow(t *testing.T) {
	forEachDatasetView(t, func(t *testing.T, _ string, view func(engine.Dataset) engine.Dataset) {
		checkPostError(t, readPosts(t, view(postsWithMissingRows(47).dataset()), engine.Config{}, nil).err, "row 47 of posts")
		var failure error
		failing := postTable(func(int) (int, error) { return 0, failure })
		checkPostError(t, readPosts(t, view(failing.dataset()), engine.Config{}, func() { failure = errNoPost }).err, " of posts")
	})
	tooLong := readPosts(t, postsWithMissingRows().dataset().Select([]int{11, 47}).Bucket(6, ""), engine.Config{}, nil)
	if !strings.Contains(fmt.Sprint(tooLong.err), "row 47 of posts") {
		t.Errorf("row 47 fits no bucket, and the error is %v", tooLong.err)
	}
	p, err := engine.New(postsWithMissingRows(47), engine.Config{Select: []int{3, 47}})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	_, err = p.Read(t.Context(), batch.Step{Samples: []int{1}})
	checkPostError(t, err, "sample 1: row 47 of the data")
}

func TestBadRowInCustomDataIsReportedOnce(t *testing.T) {
	forEachDatasetView(t, func(t *testing.T, grouping string, view func(engine.Dataset) engine.Dataset) {
		data := view(postsWithMissingRows(12).dataset())
		var cfg engine.Config
		cfg.SkipBad = 1
		run := readPosts(t, data, cfg, nil)
		if run.err != nil || len(run.skipped) != 1 || strings.Contains(run.warnings, "other ranks find different bad rows") {
			t.Fatalf("got error %v, skipped %v, warnings %q; want one skipped row, and no error or warning about ranks", run.err, run.skipped, run.warnings)
		}
		checkPostError(t, run.skipped[0], "row 12 of posts")
		cfg.World = 2
		if run = readPosts(t, data, cfg, nil); strings.Contains(run.warnings, "other ranks find different bad rows") != (grouping != "rows") {
			t.Errorf("on two ranks, the warnings are %q", run.warnings)
		}
	})
}

func TestUnselectedRowsOfCustomDataAreNotRead(t *testing.T) {
	forEachDatasetView(t, func(t *testing.T, _ string, view func(engine.Dataset) engine.Dataset) {
		selected := readPosts(t, view(postsWithMissingRows().dataset()), engine.Config{}, nil).rows
		if !selected[12] || !selected[47] {
			t.Fatal("the selection lacks a row that the other tests need")
		}
		strict := postTable(func(row int) (int, error) {
			if !selected[row] {
				t.Errorf("unselected row %d was read", row)
			}
			return 0, nil
		})
		if run := readPosts(t, view(strict.dataset()), engine.Config{}, nil); run.err != nil || strings.Contains(run.warnings, "changed") {
			t.Errorf("got error %v and warnings %q, want no error and no warning about changed rows", run.err, run.warnings)
		}
	})
}

func TestRowLengthChangeInCustomDataIsDetected(t *testing.T) {
	run := func(t *testing.T, view func(engine.Dataset) engine.Dataset, length int) *postsResult {
		edits := map[int]int{}
		live := postTable(func(row int) (int, error) { return edits[row], nil })
		return readPosts(t, view(live.dataset()), engine.Config{}, func() { edits[47] = length - 7 })
	}
	forEachDatasetView(t, func(t *testing.T, grouping string, view func(engine.Dataset) engine.Dataset) {
		for _, length := range []int{0, 6, 8} {
			got := run(t, view, length)
			want := fmt.Sprint("row 47 of posts: the row length has changed from 7 to ", length)
			warning := fmt.Sprint("length of row 47 of posts has changed from 7 to ", length)
			if (got.err != nil) != strings.HasPrefix(grouping, "pack") || got.err != nil && !strings.Contains(got.err.Error(), want) {
				t.Errorf("length %d: error = %v, want %q only when packing", length, got.err, want)
			}
			if strings.Contains(got.warnings, warning) != strings.HasPrefix(grouping, "bucket") {
				t.Errorf("length %d: warnings = %q, want %q only when bucketing", length, got.warnings, warning)
			}
		}
	})
	given := engine.Bucketing{Size: 32, Lengths: slices.Repeat([]float64{1}, 300)}
	if got := run(t, func(d engine.Dataset) engine.Dataset { return d.BucketBy(given) }, 9); got.err != nil || got.warnings != "" {
		t.Errorf("with given lengths: error %v, warnings %q", got.err, got.warnings)
	}
}

func TestCustomDataNeedsNoCache(t *testing.T) {
	for _, name := range []string{"HOME", "XDG_CACHE_HOME", "LocalAppData", "SHARDFEED_CACHE"} {
		t.Setenv(name, "")
	}
	cache := t.TempDir()
	forEachDatasetView(t, func(t *testing.T, _ string, view func(engine.Dataset) engine.Dataset) {
		var cfg engine.Config
		for _, cfg.Cache = range []string{"", cache} {
			if err := readPosts(t, view(postsWithMissingRows().dataset()), cfg, nil).err; err != nil {
				t.Error(err)
			}
		}
	})
	if entries, err := os.ReadDir(cache); err != nil || len(entries) > 0 {
		t.Errorf("the cache has %v, error %v", entries, err)
	}
}

func TestStatsCountCustomReadAsTransformTime(t *testing.T) {
	forEachDatasetView(t, func(t *testing.T, _ string, view func(engine.Dataset) engine.Dataset) {
		synctest.Test(t, func(t *testing.T) {
			var delay time.Duration
			slow := postTable(func(int) (int, error) { time.Sleep(delay); return 0, nil })
			stats := readPosts(t, view(slow.dataset()), engine.Config{}, func() { delay = time.Millisecond }).stats
			if stats.Gather != 0 || stats.Transform < 5*delay {
				t.Errorf("Gather = %v and Transform = %v, want 0 and at least %v", stats.Gather, stats.Transform, 5*delay)
			}
		})
	})
}

func TestPackFillsColumnThatIsEmptyInAllSelectedRows(t *testing.T) {
	data := seededData{rows: 4, change: func(b *batch.Batch) (*batch.Batch, error) {
		defer b.Release()
		var tokens, weights [][]int
		for _, row := range b.Samples {
			tokens = append(tokens, []int{1, 2})
			weights = append(weights, []int{3, 3}[:row%2*2])
		}
		return batch.From(b.Step, batch.Ragged("input_ids", tokens), batch.Ragged("weights", weights))
	}}
	var cfg engine.Config
	cfg.Fill = map[string]float64{"weights": 7}
	p, err := data.dataset().Select([]int{0, 2}).Pack(engine.Packing{Length: 4}).Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	b, err := p.Read(t.Context(), batch.Step{Samples: []int{0}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[int64](b.Column("weights")); !slices.Equal(got, []int64{7, 7, 7, 7}) {
		t.Errorf("the weights are %v, want the value of Options.Fill", got)
	}
}

func TestSampleErrorForUnrequestedRowIsNotSkipped(t *testing.T) {
	var failure error
	failing := postTable(func(int) (int, error) { return 0, failure })
	var cfg engine.Config
	cfg.SkipBad = 1
	run := readPosts(t, failing.dataset(), cfg, func() { failure = &batch.SampleError{Sample: 999, Err: errNoPost} })
	checkPostError(t, run.err, "was not requested")
	if _, ok := errors.AsType[*batch.SampleError](run.err); ok || len(run.skipped) > 0 {
		t.Errorf("got error %v and skipped %v, want no SampleError and no skipped rows", run.err, run.skipped)
	}
}

func TestCancelingOpenDoesNotMarkRowsAsBad(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	interrupted := postTable(func(row int) (int, error) {
		if row != 47 {
			return 0, nil
		}
		cancel()
		return 0, &batch.SampleError{Sample: row, Err: errors.New("interrupted")}
	})
	var cfg engine.Config
	cfg.Columns = []string{"input_ids"}
	cfg.SkipBad = 1
	cfg.Skipped = func(err error) { t.Errorf("skipped %v", err) }
	if _, err := interrupted.dataset().Pack(engine.Packing{Length: 32}).Open(ctx, cfg); !errors.Is(err, context.Canceled) {
		t.Errorf("Open returned %v, want context.Canceled", err)
	}
}

package bench_test

import (
	"context"
	"errors"
	"iter"
	"math"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/loader"
)

// customPlan is a plan with the given number of steps of ten samples. It has no method that reveals its length.
type customPlan int

func (p customPlan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for i := skip; i < int(p); i++ {
			if !yield(batch.Step{Epoch: epoch, Index: i, Samples: make([]int, 10)}) {
				return
			}
		}
	}
}

// streamPlan is a plan that reports a stream, as the plan of a pipeline can.
type streamPlan struct{ customPlan }

func (streamPlan) HasStreams() bool { return true }

func slowFetch(delay time.Duration) loader.Fetch[int] {
	return func(ctx context.Context, step batch.Step) (int, error) { return step.Index, sleepContext(ctx, delay) }
}

// runMeasureLoader calls bench.MeasureLoader with a simulated clock.
func runMeasureLoader(t *testing.T, plan loader.Plan, fetch loader.Fetch[int], cfg loader.Config, opts bench.Options) (r bench.Report, err error) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // see runMeasure
	synctest.Test(t, func(t *testing.T) { r, err = bench.MeasureLoader(t.Context(), plan, fetch, cfg, opts) })
	return r, err
}

func TestMeasureLoaderReportsThroughput(t *testing.T) {
	for name, c := range map[string]struct {
		plan              customPlan
		cfg               loader.Config
		workers, prefetch int // of the first setting
	}{
		"defaults":         {100, loader.Config{}, 1, 2},
		"one step":         {1, loader.Config{Workers: 2}, 2, 4},
		"endless epoch":    {math.MaxInt, loader.Config{Workers: 2, Prefetch: 5}, 2, 5},
		"MinPrefetch":      {100, loader.Config{Workers: 2, MinPrefetch: 7}, 2, 7},
		"no prefetching":   {100, loader.Config{Prefetch: -1}, 1, -1},
		"negative Workers": {100, loader.Config{Workers: -1}, 1, 2},
	} {
		t.Run(name, func(t *testing.T) {
			r, err := runMeasureLoader(t, c.plan, slowFetch(100*time.Millisecond), c.cfg, bench.Options{MaxWorkers: 8})
			if err != nil || r.Note != "" {
				t.Fatalf("got error %v and note %q, want neither", err, r.Note)
			}
			if r.FirstBatch != 100*time.Millisecond || r.Best.Workers != 8 {
				t.Errorf("the first batch took %v and %d workers are best, want 100ms and 8", r.FirstBatch, r.Best.Workers)
			}
			if first := r.Settings[0]; first.Workers != c.workers || first.Prefetch != c.prefetch {
				t.Errorf("the first setting is %+v, want %d workers and a prefetch depth of %d", first, c.workers, c.prefetch)
			}
			for _, s := range r.Settings {
				if want := 100 * float64(s.Workers); !withinOnePercent(s.SamplesPerSecond, want) {
					t.Errorf("got %+v, want %.0f samples/s", s, want)
				}
				if stage, _ := s.Stats.Bottleneck(); stage != "user code" {
					t.Errorf("the bottleneck with %d workers is %q, want user code", s.Workers, stage)
				}
			}
		})
	}
}

// A step that is fetched again could come from a cache, which would favor later trials. The plans end during the
// first pass, during the trials, and never.
func TestMeasureLoaderFetchesNoStepTwice(t *testing.T) {
	for _, plan := range []customPlan{7, 300, math.MaxInt} {
		var seen sync.Map
		fetch := func(ctx context.Context, step batch.Step) (int, error) {
			if _, isRepeated := seen.LoadOrStore([2]int{step.Epoch, step.Index}, true); isRepeated {
				return 0, errors.New("the step was fetched twice")
			}
			return 0, sleepContext(ctx, 100*time.Millisecond)
		}
		if _, err := runMeasureLoader(t, plan, fetch, loader.Config{Workers: 2}, bench.Options{MaxWorkers: 8}); err != nil {
			t.Errorf("with %d steps: %v", plan, err)
		}
	}
}

func TestMeasureLoaderRespectsMaxWorkers(t *testing.T) {
	var connections atomic.Int64
	fetch := func(ctx context.Context, _ batch.Step) (int, error) {
		defer connections.Add(-1)
		if connections.Add(1) > 3 {
			return 0, errors.New("too many connections")
		}
		return 0, sleepContext(ctx, 100*time.Millisecond)
	}
	r, err := runMeasureLoader(t, customPlan(1000), fetch, loader.Config{Workers: 8, AutoWorkers: true}, bench.Options{MaxWorkers: 3})
	if err != nil || r.Best.Workers != 3 {
		t.Errorf("got %d workers and error %v, want 3 workers", r.Best.Workers, err)
	}
}

func TestMeasureLoaderErrors(t *testing.T) {
	working := slowFetch(time.Second)
	failing := func(context.Context, batch.Step) (int, error) { return 0, errors.New("no such table") }
	for _, c := range []struct {
		plan  loader.Plan
		fetch loader.Fetch[int]
		want  string
	}{
		{nil, working, "must not be nil"},
		{customPlan(5), nil, "must not be nil"},
		{customPlan(0), working, "the epoch has no batches"},
		{batch.Plan{}, working, "invalid Plan.Size 0"},
		{streamPlan{5}, working, "use Measure"},
		{customPlan(5), failing, "no such table"},
		{customPlan(5), slowFetch(time.Hour), "increase Options.Time, or reduce the batch size"},
	} {
		_, err := runMeasureLoader(t, c.plan, c.fetch, loader.Config{}, bench.Options{})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Fatalf("got error %v, want %q", err, c.want)
		}
		for _, option := range []string{"Config.Order", "Config.BatchSize", "Options.Columns"} {
			if strings.Contains(err.Error(), option) {
				t.Errorf("the error names %s, which only a pipeline has: %v", option, err)
			}
		}
	}
}

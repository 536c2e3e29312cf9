package bench_test

import (
	"bytes"
	"context"
	"errors"
	"image"
	"image/png"
	"math"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

type pipelineOpener = func(context.Context, pipeline.Config) (*pipeline.Pipeline, error)

func sleepContext(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// slowOpener returns a function that opens a pipeline in which loading each batch takes delay(step).
func slowOpener(samples int, delay func(batch.Step) time.Duration) pipelineOpener {
	return func(_ context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
		cfg.Transform = func(ctx context.Context, b *batch.Batch) (*batch.Batch, error) {
			return b, sleepContext(ctx, delay(b.Step))
		}
		return pipeline.New(numbers(samples), cfg)
	}
}

func constantDelay(d time.Duration) func(batch.Step) time.Duration {
	return func(batch.Step) time.Duration { return d }
}

const hugeSampleCount = 1 << 30

var twoWorkers = pipeline.Config{BatchSize: 10, Workers: 2, Prefetch: 4}

// runMeasure calls bench.Measure, and checks that it returns within a minute.
func runMeasure(t *testing.T, open pipelineOpener, cfg pipeline.Config, opts bench.Options) (bench.Report, error) {
	t.Helper()
	// Measure calls runtime.GC, which spins while it waits for another thread. On a busy machine
	// that takes seconds. The workers only sleep, so one thread is enough.
	if cfg.Workers > 0 {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	}
	began := time.Now()
	report, err := bench.Measure(t.Context(), open, cfg, opts)
	if time.Since(began) >= time.Minute {
		t.Errorf("Measure took %v", time.Since(began))
	}
	return report, err
}

func mustMeasure(t *testing.T, open pipelineOpener, cfg pipeline.Config, opts bench.Options) bench.Report {
	t.Helper()
	report, err := runMeasure(t, open, cfg, opts)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func withinOnePercent(got, want float64) bool { return math.Abs(got-want) <= 0.01*want }

func TestMeasureReportsThroughputAndWaitTimes(t *testing.T) {
	for _, samples := range []int{10, 1000, hugeSampleCount} {
		synctest.Test(t, func(t *testing.T) {
			r := mustMeasure(t, slowOpener(samples, constantDelay(300*time.Millisecond)), twoWorkers, bench.Options{})
			if r.FirstBatch != 300*time.Millisecond || len(r.Settings) <= 5 || r.Best.Workers <= 8 || !strings.Contains(r.Note, "More workers may be faster, but there was not enough time") {
				t.Fatalf("%d samples: got %+v, want the first batch after 300ms, over 5 settings, over 8 workers, and a note about time",
					samples, r)
			}
			for _, s := range r.Settings {
				want := 10 * float64(s.Workers) / 0.3
				// The training loop waits once per s.Workers batches. With 100 or more workers, waits are too rare to
				// show in the 99th percentile.
				if !withinOnePercent(s.SamplesPerSecond, want) || s.BytesPerSecond < 8*s.SamplesPerSecond || s.Workers < 100 && s.P99Wait != 300*time.Millisecond || s.PeakMemory == 0 || s.Busy != 0 {
					t.Errorf("%d samples: %+v, want %.1f samples/s", samples, s, want)
				}
			}
			if r.Best.MedianWait != 0 { // all workers finish their batches at the same time
				t.Errorf("the median wait is %v, want 0", r.Best.MedianWait)
			}
		})
	}
}

// With a simulated database that serves 32 requests at a time, Measure stops adding workers at 64, and recommends 32.
func TestMeasureAddsWorkersUntilThroughputPlateaus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		connections := make(chan struct{}, 32)
		open := slowOpener(640, func(batch.Step) time.Duration {
			connections <- struct{}{}
			time.Sleep(200 * time.Millisecond)
			<-connections
			return 0
		})
		r := mustMeasure(t, open, twoWorkers, bench.Options{})
		last := r.Settings[len(r.Settings)-1]
		if r.Best.Workers != 32 || !withinOnePercent(r.Best.SamplesPerSecond, 1600) || last.Workers != 64 || r.Note != "" {
			t.Errorf("the best is %+v, the last has %d workers, and the note is %q; want 32 workers at 1600 samples/s, 64, and no note",
				r.Best, last.Workers, r.Note)
		}
	})
}

func TestMeasureReportsReachingPrefetchLimit(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		r := mustMeasure(t, slowOpener(hugeSampleCount, constantDelay(time.Second)), pipeline.Config{Workers: 1100, Prefetch: 1100}, bench.Options{})
		if r.Best.Workers != 1100 || !strings.Contains(r.Note, "they would prefetch more than 4,096 batches") {
			t.Errorf("the best has %d workers, and the note is %q; want 1100 and a note about the prefetch limit", r.Best.Workers, r.Note)
		}
	})
}

func TestMeasureAcceptsZeroConfig(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := mustMeasure(t, slowOpener(3, constantDelay(200*time.Millisecond)), pipeline.Config{}, bench.Options{})
		if !withinOnePercent(r.Settings[0].SamplesPerSecond, 5*float64(r.Settings[0].Workers)) {
			t.Errorf("Measure = %+v, want 5 samples/s per worker in the first setting", r)
		}
	})
}

func TestMeasureReportsTrainingLoopUtilization(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := mustMeasure(t, slowOpener(hugeSampleCount, constantDelay(400*time.Millisecond)), twoWorkers, bench.Options{StepTime: 100 * time.Millisecond})
		for _, s := range r.Settings {
			if !withinOnePercent(s.Busy, min(1, float64(s.Workers)/4)) {
				t.Errorf("%d workers keep the loop busy %.3f of the time", s.Workers, s.Busy)
			}
		}
		if r.Best.Workers != 4 { // 8 workers are no faster
			t.Errorf("the best setting is %+v, want 4 workers", r.Best)
		}
	})
}

// While the training loop waits for a slow batch at the start, the other worker fills the prefetch queue. Those
// batches must not inflate the measured throughput.
func TestMeasureExcludesPrefetchedBatches(t *testing.T) {
	for slow := range int64(6) {
		synctest.Test(t, func(t *testing.T) {
			open := func(ctx context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
				var calls atomic.Int64
				cost := func(batch.Step) time.Duration {
					if calls.Add(1) == slow+1 {
						return 2 * time.Second
					}
					return 100 * time.Millisecond
				}
				return slowOpener(hugeSampleCount, cost)(ctx, cfg)
			}
			r := mustMeasure(t, open, pipeline.Config{BatchSize: 10, Workers: 2, Prefetch: 16}, bench.Options{})
			rate := r.Settings[0].SamplesPerSecond
			if rate > 201 || slow < 2 && rate < 199 { // a later slow batch may fall within the measurement
				t.Errorf("batch %d is slow: %+v, want 200 samples/s", slow, r.Settings[0])
			}
		})
	}
}

// serialOpener returns a function that opens a pipeline that can load only one batch at a time, so that adding
// workers does not make it faster.
func serialOpener(samples int, delay func(batch.Step) time.Duration) pipelineOpener {
	disk := make(chan struct{}, 1)
	return slowOpener(samples, func(step batch.Step) time.Duration {
		disk <- struct{}{}
		time.Sleep(delay(step)) // uses synctest's fake clock, like all sleeps in this file
		<-disk
		return 0
	})
}

func TestMeasureIsNotBiasedByCacheWarmup(t *testing.T) {
	check := func(t *testing.T, r bench.Report) {
		t.Helper()
		for _, s := range r.Settings {
			if s.SamplesPerSecond > 1.05*r.Settings[0].SamplesPerSecond {
				t.Errorf("%.0f samples/s with %d workers, and %.0f with the first setting", s.SamplesPerSecond, s.Workers, r.Settings[0].SamplesPerSecond)
			}
		}
		if r.Best != r.Settings[0] || len(r.Settings) < 5 && r.Note == "" {
			t.Errorf("Measure = %+v, want the first setting to be the best, and at least 5 settings or a note", r)
		}
	}
	// Rows are slow when they are read for the first time.
	for _, samples := range long.PickNightly(t, []int{1000, 3000, 4000, 5000, 6000, hugeSampleCount}, []int{3000, hugeSampleCount}) {
		synctest.Test(t, func(t *testing.T) {
			seen := map[int]bool{}
			cost := func(step batch.Step) time.Duration {
				if seen[step.Samples[0]] {
					return 10 * time.Millisecond
				}
				seen[step.Samples[0]] = true
				return 50 * time.Millisecond
			}
			cfg := twoWorkers
			cfg.Order = "sequential"
			check(t, mustMeasure(t, serialOpener(samples, cost), cfg, bench.Options{}))
		})
	}
	// All reads become faster at a fixed time, as if a cache had finished filling.
	apart := long.PickNightly(t, 4*time.Second, 16*time.Second)
	for full := 5 * time.Second; full < 50*time.Second; full += apart {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			cost := func(batch.Step) time.Duration {
				if time.Since(began) > full {
					return 10 * time.Millisecond
				}
				return 50 * time.Millisecond
			}
			check(t, mustMeasure(t, serialOpener(hugeSampleCount, cost), twoWorkers, bench.Options{}))
		})
	}
}

// slowAllocator delays every allocation, which slows down the last pipeline stage that copies rows.
type slowAllocator struct{ batch.Allocator }

func (m slowAllocator) Get(n int) ([]byte, error) {
	time.Sleep(200 * time.Millisecond)
	return m.Allocator.Get(n)
}

// When one pipeline stage is slowed down, Measure reports that stage as the bottleneck. Slow downloads are covered by
// the tests in cmd/shardfeed.
func TestMeasureIdentifiesBottleneck(t *testing.T) {
	long.Test(t)
	var file bytes.Buffer
	err := png.Encode(&file, image.NewGray(image.Rect(0, 0, 2, 2)))
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "data")
	w, err := shards.Create(dir, shards.WriterConfig{Kinds: map[string]string{"photo": "image"}})
	if err != nil {
		t.Fatal(err)
	}
	err = w.Write(batch.Ragged("photo", slices.Repeat([][]byte{file.Bytes()}, 4)), batch.Values("id", make([]int64, 4)))
	if errors.Join(err, w.Close()) != nil {
		t.Fatal("the shards weren't written:", err)
	}
	slow := slowAllocator{batch.Heap}
	transform := func(ctx context.Context, b *batch.Batch) (*batch.Batch, error) {
		return b, sleepContext(ctx, 200*time.Millisecond)
	}
	for _, c := range []struct {
		want string
		cfg  pipeline.Config
		step time.Duration
	}{
		{"gather", pipeline.Config{Options: shards.Options{Alloc: slow, Columns: []string{"id"}}}, 0},
		{"decode", pipeline.Config{Options: shards.Options{Alloc: slow}}, 0},
		{"user code", pipeline.Config{Transform: transform}, 0},
		{"none", pipeline.Config{Transform: transform}, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			c.cfg.Workers = 2
			r := mustMeasure(t, pipeline.Files(dir, shards.Options{}).Open, c.cfg, bench.Options{StepTime: c.step})
			stage, advice := r.Best.Stats.Bottleneck()
			if stage != c.want || len(r.Settings) < 2 {
				t.Errorf("%s: %s, want %s: %+v", stage, advice, c.want, r)
			}
		})
	}
}

func TestMeasureRespectsTimeLimit(t *testing.T) {
	opening := func(d time.Duration) pipelineOpener {
		return func(ctx context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
			err := sleepContext(ctx, d)
			if err != nil {
				return nil, err
			}
			return slowOpener(100, constantDelay(time.Second))(ctx, cfg)
		}
	}
	ignoreCancellation := func(batch.Step) time.Duration {
		time.Sleep(2 * time.Minute)
		return 0
	}
	for name, c := range map[string]struct {
		open pipelineOpener
		want string // substring of the expected error, or "" for success
	}{
		"endless open":  {opening(time.Hour), "after 50s while opening the dataset; increase Options.Time"},
		"endless batch": {slowOpener(100, constantDelay(time.Hour)), "The slowest loading stage is user code"},
		"deaf batch":    {slowOpener(100, ignoreCancellation), "after 50s while waiting for the first batch"},
		"no samples":    {slowOpener(0, constantDelay(0)), "no batches"},
		"slow open":     {opening(20 * time.Second), ""},
		"slow batch":    {slowOpener(hugeSampleCount, constantDelay(20*time.Second)), ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, err := runMeasure(t, c.open, twoWorkers, bench.Options{})
			if c.want == "" && (err != nil || r.Best.SamplesPerSecond == 0 || !strings.Contains(r.Note, "Increase Options.Time")) {
				t.Errorf("%s: Measure = %+v, %v; want a throughput and advice to increase Options.Time", name, r, err)
			}
			if c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("%s: %v, want %q", name, err, c.want)
			}
			time.Sleep(2 * time.Minute) // wait for the batch that ignores cancellation
		})
	}
}

func TestMeasureReturnsPartialReportOnCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		began := time.Now()
		r, err := bench.Measure(ctx, slowOpener(hugeSampleCount, constantDelay(100*time.Millisecond)), twoWorkers, bench.Options{})
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != 3*time.Second || r.Best.SamplesPerSecond < 190 {
			t.Errorf("after %v, Measure = %+v, %v; want at least 190 samples/s and DeadlineExceeded after 3s", time.Since(began), r, err)
		}
	})
}

func TestMeasureFailsIfOpenIgnoresConfig(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open := func(ctx context.Context, _ pipeline.Config) (*pipeline.Pipeline, error) {
			return slowOpener(100, constantDelay(100*time.Millisecond))(ctx, twoWorkers)
		}
		_, err := runMeasure(t, open, twoWorkers, bench.Options{})
		if err == nil || !strings.Contains(err.Error(), "the callback that opens the pipeline must not change these settings") {
			t.Errorf("Measure returned error %v, want one saying that the callback must not change the settings", err)
		}
	})
}

func TestMeasureReportsEachWarningOnce(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		var warnings []string
		cfg := twoWorkers
		cfg.Warn = func(message string) { warnings = append(warnings, message) }
		cfg.Skipped = func(err error) { warnings = append(warnings, err.Error()) }
		open := func(ctx context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
			cfg.Warn("a file isn't read")
			cfg.Skipped(errors.New("a bad row"))
			return slowOpener(100, constantDelay(100*time.Millisecond))(ctx, cfg)
		}
		mustMeasure(t, open, cfg, bench.Options{})
		if !slices.Equal(warnings, []string{"a file isn't read", "a bad row"}) {
			t.Errorf("got warnings %q, want each of the two exactly once", warnings)
		}
	})
}

func TestMeasureRespectsMaxWorkers(t *testing.T) {
	refused := errors.New("too many connections")
	for _, limit := range []int{1, 3, 12} {
		open := func(ctx context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
			if cfg.Workers > limit {
				return nil, refused
			}
			return slowOpener(100, constantDelay(300*time.Millisecond))(ctx, cfg)
		}
		synctest.Test(t, func(t *testing.T) {
			r := mustMeasure(t, open, twoWorkers, bench.Options{MaxWorkers: limit})
			if r.Best.Workers != limit || r.Note != "" {
				t.Errorf("with at most %d workers, %d are best: %s", limit, r.Best.Workers, r.Note)
			}
			r, err := runMeasure(t, open, pipeline.Config{BatchSize: 10, Workers: 1}, bench.Options{})
			if !errors.Is(err, refused) || !strings.Contains(r.Note, "Options.MaxWorkers") {
				t.Errorf("%d connections: the error is %v, and the note %q", limit, err, r.Note)
			}
		})
	}
}

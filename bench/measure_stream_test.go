package bench_test

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/pipeline"
)

// newSlowStream returns a Stream over the given number of files. Its transform simulates a tokenizer that takes
// perRow to produce 16 tokens for each row.
func newSlowStream(t *testing.T, files int, perRow time.Duration) pipeline.Dataset {
	return newStreamWithDelay(t, files, func(rows int) time.Duration { return perRow * time.Duration(rows) })
}

// newStreamWithDelay returns a Stream over the given number of files, whose transform sleeps for delay(rows) on each
// call.
func newStreamWithDelay(t *testing.T, files int, delay func(rows int) time.Duration) pipeline.Dataset {
	dir := t.TempDir()
	for file := range files {
		name := filepath.Join(dir, fmt.Sprintf("part-%02d.jsonl", file))
		if err := os.WriteFile(name, []byte(strings.Repeat("{\"id\": 1}\n", 2000)), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	tokenizers := make(chan struct{}, maxTokenizers)
	tokenize := func(ctx context.Context, rows pipeline.Rows) ([]batch.Column, error) {
		documents := make([][]int32, len(rows.Samples))
		for i := range documents {
			documents[i] = []int32{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}
		}
		tokenizers <- struct{}{}
		defer func() { <-tokenizers }()
		return []batch.Column{batch.Ragged("input_ids", documents)}, sleepContext(ctx, delay(len(documents)))
	}
	return pipeline.Stream(dir, pipeline.Streaming{Transform: tokenize})
}

// maxTokenizers limits the number of concurrent calls to the simulated tokenizer.
const maxTokenizers = 4

// checkThroughputScaling checks that the throughput of each setting in r is about perWorker samples/s times its
// number of workers, up to maxTokenizers workers.
func checkThroughputScaling(t *testing.T, r bench.Report, perWorker float64) {
	t.Helper()
	if len(r.Settings) < 5 || r.Best.Workers < maxTokenizers || r.Note != "" {
		t.Fatalf("Measure reported %d settings, %d workers as the best, and note %q; want at least 5 settings, at least %d workers, and no note",
			len(r.Settings), r.Best.Workers, r.Note, maxTokenizers)
	}
	for _, s := range r.Settings {
		if want := perWorker * float64(min(s.Workers, maxTokenizers)); math.Abs(s.SamplesPerSecond/want-1) > 0.1 {
			t.Errorf("%d workers give %.0f samples/s, want %.0f", s.Workers, s.SamplesPerSecond, want)
		}
	}
}

var streamConfig = pipeline.Config{BatchSize: 32, Workers: 2}

func TestMeasureReportsStreamThroughput(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		data := newSlowStream(t, 16, time.Millisecond)
		checkThroughputScaling(t, mustMeasure(t, data.Open, streamConfig, bench.Options{}), 1000)
	})
}

// Measure reports the correct throughput when a Stream delivers rows in bursts of unequal size. In practice,
// goroutine scheduling can double a burst. Here the transform doubles the second burst deterministically.
func TestMeasureStreamWithUnequalBursts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var made, paid atomic.Int64 // rows transformed, and rows whose delay has been applied
		data := newStreamWithDelay(t, 1, func(rows int) time.Duration {
			if made.Add(int64(rows)) <= paid.Load() {
				return 0
			}
			burst := int64(256)
			switch paid.Load() {
			case 0: // Open makes this call
				burst = 32
			case 32 + 256:
				burst *= 2
			}
			paid.Add(burst)
			return time.Duration(burst) * time.Millisecond
		})
		open := func(ctx context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
			made.Store(0)
			paid.Store(0)
			return data.Open(ctx, cfg)
		}
		r := mustMeasure(t, open, pipeline.Config{BatchSize: 32, Workers: 1}, bench.Options{Time: 30 * time.Second})
		if got := r.Settings[0].SamplesPerSecond; math.Abs(got/1000-1) > 0.1 {
			t.Errorf("one worker gives %.0f samples/s, want 1000", got)
		}
	})
}

func TestMeasureStreamWithSimulatedTrainingSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := newSlowStream(t, 4, time.Millisecond) // 2 workers produce a batch every 16 ms
		r := mustMeasure(t, data.Open, streamConfig, bench.Options{StepTime: 20 * time.Millisecond})
		slowest := r.Settings[len(r.Settings)-1]
		if r.Best.Workers != 2 || r.Best.Busy < 0.95 || slowest.Workers != 1 || math.Abs(slowest.Busy-20.0/32) > 0.05 {
			t.Errorf("Measure reported best setting %+v and slowest %+v, want 2 workers with Busy >= 0.95 and 1 worker with Busy near 0.625",
				r.Best, slowest)
		}
	})
}

// A Stream starts slowly, because it must fill its shuffle windows before the first batch. If the time limit is too
// short for that reason, Measure suggests a longer limit, which must be sufficient.
func TestMeasureSuggestsTimeLimitForSlowStream(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		data := newSlowStream(t, 2, 4*time.Millisecond).Pack(pipeline.Packing{Length: 128})
		r := mustMeasure(t, data.Open, streamConfig, bench.Options{})
		if !strings.Contains(r.Note, "waits 8.064s for the first batch. Increase Options.Time to 17m0s, or reduce Streaming.Lanes") {
			t.Fatalf("Report.Note = %q, want a wait of 8.064s and advice to increase Options.Time to 17m0s or reduce Streaming.Lanes",
				r.Note)
		}
		r, err := bench.Measure(t.Context(), data.Open, streamConfig, bench.Options{Time: 17 * time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		checkThroughputScaling(t, r, 250.0/8)

		r = mustMeasure(t, data.Open, streamConfig, bench.Options{StepTime: time.Millisecond})
		if !strings.Contains(r.Note, "Increase Options.Time to 27m0s") {
			t.Fatalf("Report.Note with StepTime = %q, want advice to increase Options.Time to 27m0s", r.Note)
		}
		r, err = bench.Measure(t.Context(), data.Open, streamConfig, bench.Options{Time: 27 * time.Minute, StepTime: time.Millisecond})
		if err != nil {
			t.Fatal(err)
		}
		checkThroughputScaling(t, r, 250.0/8)

		_, err = runMeasure(t, data.Open, streamConfig, bench.Options{Time: 5 * time.Second})
		if err == nil || !strings.Contains(err.Error(), "after 5s while waiting for the first batch; increase Options.Time, or reduce Streaming.Lanes") {
			t.Errorf("Measure returned error %v, want a timeout after 5s with advice on Options.Time and Streaming.Lanes", err)
		}
	})
}

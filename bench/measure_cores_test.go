package bench_test

import (
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/pipeline"
)

// A cpuBurner uses real CPU time, which doesn't advance synctest's clock.
type cpuBurner struct {
	mu    sync.Mutex // the process has one CPU clock, so calls take turns
	used  time.Duration
	items int
}

// burn uses at least perItem of CPU time for each of n items.
func (b *cpuBurner) burn(n int, perItem time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	began := pace.CPUTime()
	for pace.CPUTime()-began < time.Duration(n)*perItem {
	}
	b.used += pace.CPUTime() - began
	b.items += n
}

// checkCPU checks that s has the CPU time that b has used for each sample, plus at most some overhead.
func (b *cpuBurner) checkCPU(t *testing.T, s bench.Speed, batchSize int, stepTime time.Duration) {
	t.Helper()
	want := b.used / time.Duration(b.items)
	if s.CPUPerSample < want*7/10 || s.CPUPerSample > 2*want {
		t.Errorf("%d workers, prefetch %d: CPUPerSample is %v, want about %v", s.Workers, s.Prefetch, s.CPUPerSample, want)
	}
	if cores := float64(batchSize) * float64(s.CPUPerSample) / float64(stepTime); !withinOnePercent(s.Cores, cores) {
		t.Errorf("%d workers, prefetch %d: Cores is %v, want %v", s.Workers, s.Prefetch, s.Cores, cores)
	}
}

// The CPU time excludes the waits in the workers, the simulated steps, and the batches that are only prefetched. Here a
// trial prefetches several times as many batches as it receives.
func TestMeasureReportsCPUTimeAndCores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cpu cpuBurner
		open := slowOpener(hugeSampleCount, func(step batch.Step) time.Duration {
			cpu.burn(len(step.Samples), 300*time.Microsecond)
			return time.Millisecond
		})
		opts := bench.Options{Time: 1800 * time.Millisecond, StepTime: 10 * time.Millisecond, MaxWorkers: 2}
		r := mustMeasure(t, open, pipeline.Config{BatchSize: 10, Workers: 2, Prefetch: 16}, opts)
		if len(r.Settings) != 3 {
			t.Fatalf("Measure = %+v, want 3 settings", r)
		}
		for _, s := range r.Settings {
			cpu.checkCPU(t, s, 10, opts.StepTime)
		}
	})
}

// A stream's CPU time is right even if its transform runs far ahead of the simulated steps.
func TestMeasureReportsStreamCPUTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cpu cpuBurner
		data := newStreamWithDelay(t, 1, func(rows int) time.Duration {
			cpu.burn(rows, 40*time.Microsecond)
			return time.Duration(rows) * time.Millisecond
		})
		opts := bench.Options{Time: 30 * time.Second, StepTime: 500 * time.Millisecond, MaxWorkers: 1}
		r := mustMeasure(t, data.Open, streamConfig, opts)
		cpu.checkCPU(t, r.Settings[0], streamConfig.BatchSize, opts.StepTime)
	})
}

func TestMeasureAdvisesNumberOfCores(t *testing.T) {
	var cpu cpuBurner
	open := slowOpener(hugeSampleCount, func(batch.Step) time.Duration {
		cpu.burn(1, time.Millisecond)
		return 0
	})
	cores := max(runtime.NumCPU(), runtime.GOMAXPROCS(0))
	stepTime := time.Millisecond / time.Duration(4*cores)
	// The first epoch's advice has no number of cores, and a busy machine may need longer to complete a trial.
	var r bench.Report
	for limit := time.Second; limit < time.Minute; limit *= 2 {
		r = mustMeasure(t, open, pipeline.Config{BatchSize: 1, Workers: 1}, bench.Options{Time: limit, StepTime: stepTime})
		if len(r.Settings) > 0 && r.Best.Cores > 0 {
			break
		}
	}
	stats := r.Best.Stats
	// On a busy machine, the steps take too long and the workers wait for a core, so set the diagnosis by hand.
	stats.Wait, stats.Pace.Wait, stats.Pace.Shortfall, stats.Pace.Computing = time.Hour, 1, 1, 1
	if _, advice := stats.Bottleneck(); r.Best.Cores < float64(2*cores) || !strings.Contains(advice, "idle cores and increase Config.Workers") {
		t.Errorf("Cores is %v, and the advice is %q; want about four times this machine's cores in both", r.Best.Cores, advice)
	}
}

func TestMeasureRecommendsFewestWorkersThatKeepUp(t *testing.T) {
	for fetchTime, want := range map[time.Duration]int{time.Millisecond: 1, 150 * time.Millisecond: 2, 700 * time.Millisecond: 8} {
		synctest.Test(t, func(t *testing.T) {
			cfg := pipeline.Config{BatchSize: 10, Workers: 8}
			r := mustMeasure(t, slowOpener(hugeSampleCount, constantDelay(fetchTime)), cfg, bench.Options{StepTime: 100 * time.Millisecond})
			if r.Best.Workers != want || r.Best.Busy < 0.99 || r.Note != "" {
				t.Errorf("a batch takes %v: %d workers are best, with Busy %v and note %q; want %d", fetchTime, r.Best.Workers, r.Best.Busy, r.Note, want)
			}
		})
	}
}

// If only the first epoch needs all workers, Measure doesn't recommend fewer.
func TestMeasureKeepsWorkersForColdData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen sync.Map
		open := slowOpener(100, func(step batch.Step) time.Duration {
			if _, isCached := seen.LoadOrStore(step.Samples[0], true); isCached {
				return time.Millisecond
			}
			return time.Second
		})
		cfg := twoWorkers
		cfg.Order = "sequential"
		if r := mustMeasure(t, open, cfg, bench.Options{StepTime: 100 * time.Millisecond}); r.Best.Workers != 2 {
			t.Errorf("%d workers are best, want 2", r.Best.Workers)
		}
	})
}

package bench

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/shardfeed/shardfeed/bench/workload"
)

// Soak configures the "soak" measure, which trains in Python on two ranks. Rank 0 runs
// throughout, so that no restart hides a leak. Rank 1 is killed and resumes several times.
type Soak struct {
	// Time is the duration of training. 0 means 30 minutes. The first sixth is the warm-up.
	Time time.Duration
	// Python is an interpreter with the shardfeed package installed. "" means python3.
	Python string
	// Command is the shardfeed executable that the Python package runs. "" means the bundled one.
	Command string
}

//go:embed soak.py
var soakScript string

// soakRun holds the parameters of a soak test, which checks a long training run for resource leaks.
type soakRun struct {
	remoteShape
	script                   string
	cacheSize                int64
	saveEvery, validateEvery int // checkpoint and validation intervals, in steps
	lives                    int // number of times that rank 1 is started, including restarts
	readingsPerLife          int
}

func measureSoak(ctx context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	run := soakRun{
		remoteShape:     remoteShape{sources: 4, shards: 128, rows: 256, rowBytes: 4 << 10, ranks: 2, batch: 32},
		script:          soakScript,
		cacheSize:       256e6, // about half of the data
		saveEvery:       50,
		validateEvery:   500,
		lives:           12,
		readingsPerLife: 30,
	}
	results, err := run.measure(ctx, c)
	if err != nil {
		return err
	}
	return compareOnce(compare, results...)
}

// soakTimeout limits how long the soak test waits for a training step, and for the processes of a killed rank to
// exit.
const soakPatience = 5 * time.Minute

func (run soakRun) measure(ctx context.Context, c Config) (_ []Result, err error) {
	if err := needProc(); err != nil {
		return nil, err
	}
	s, err := run.newStore(ctx, c.Dir)
	if err != nil {
		return nil, err
	}
	defer s.close()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var processes family
	defer func() { err = errors.Join(err, processes.awaitEnd(soakPatience)) }()
	// If a rank fails while another is being started, the start fails too, with a less useful error.
	defer func() {
		if err != nil {
			err = cmp.Or(context.Cause(ctx), err)
		}
	}()
	var ranks []*soakRank
	for i := range run.ranks {
		rank, err := run.newRank(ctx, c, s, i)
		if err != nil {
			return nil, err
		}
		defer rank.close()
		rank.processes = &processes
		rank.fail = fail
		if err := rank.start(ctx); err != nil {
			return nil, err
		}
		ranks = append(ranks, rank)
	}

	began := time.Now()
	resume := Result{Measure: "soak", Workload: "longest time from a kill to the next step", Unit: "s"}
	var readings []reading
	for life := range run.lives {
		if life > 0 {
			seconds, err := ranks[len(ranks)-1].restart(ctx)
			if err != nil {
				return nil, err
			}
			resume.Value = max(resume.Value, seconds)
		}
		// Wait until each rank's current process has saved a checkpoint.
		for _, rank := range ranks {
			if err := rank.awaitSteps(ctx, run.saveEvery+1); err != nil {
				return nil, err
			}
		}
		lifetime := cmp.Or(c.Soak.Time, 30*time.Minute) / time.Duration(run.lives)
		end := began.Add(lifetime * time.Duration(life+1))
		for left := run.readingsPerLife; left > 0; left-- {
			if err := sleep(ctx, time.Until(end)/time.Duration(left)); err != nil {
				return nil, err
			}
			readings = append(readings, takeReading(&processes, s.cache()))
		}
	}
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	speed := Result{Measure: "soak", Workload: "speed of rank 0", Unit: "steps/s"}
	speed.Value = float64(ranks[0].steps.Load()) / time.Since(began).Seconds()
	return append(run.judge(readings), speed, resume), nil
}

// A resourceSnapshot records the combined resource usage of all ranks at one point in time.
type reading struct {
	memory, cache float64 // memory usage and disk cache size, in MB
	descriptors   float64
}

func takeReading(processes *family, cache string) reading {
	descriptors, memory := processes.holdings()
	return reading{memory: float64(memory) / 1e6, cache: float64(diskUsage(cache)) / 1e6, descriptors: float64(descriptors)}
}

// diskUsage returns the total size of the directory tree at dir. Each entry counts as at least 4 KiB, so that leaked
// empty files are noticed too.
func diskUsage(dir string) (bytes int64) {
	filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil { // files may be evicted during the walk
			bytes += max(info.Size(), 4096)
		}
		return nil
	})
	return bytes
}

// checkForLeaks returns results that show whether resource usage grew over time, and whether the cache stayed within
// its size limit. It divides the snapshots into six equal periods, and ignores the first as warm-up. The median of
// the last period should be at most 5% above the median of the second.
func (run soakRun) judge(readings []reading) []Result {
	const tolerance = 1.05
	sixth := len(readings) / 6
	flat := func(name, unit string, of func(reading) float64) Result {
		var values []float64
		for _, r := range readings {
			values = append(values, of(r))
		}
		early := median(values[sixth : 2*sixth])
		late := median(values[len(values)-sixth:])
		return withTarget("soak", name+", flat after the warm-up", late, tolerance*early, unit)
	}
	cache := flat("cache", "MB", func(r reading) float64 { return r.cache })
	return []Result{
		flat("memory", "MB", func(r reading) float64 { return r.memory }),
		flat("descriptors", "open", func(r reading) float64 { return r.descriptors }),
		cache,
		withTarget("soak", "cache, within its budget", cache.Value, tolerance*float64(run.cacheSize)/1e6, "MB"),
	}
}

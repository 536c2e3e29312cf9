package main

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/shardfeed/shardfeed/internal/measuring"
)

//go:embed soak.py
var soakScript string

// soakRun holds the parameters of a soak test, which checks a long training run for resource leaks.
type soakRun struct {
	remoteShape
	script                   string
	cacheSize                int64
	saveEvery, validateEvery int // checkpoint and validation intervals, in steps
	launches                 int // number of times that rank 1 is started, including restarts
	snapshotsPerLaunch       int
}

// measureSoak trains in Python on two ranks that mix four remote sources and share a cache. Rank 0 runs throughout, so
// that no restart hides a leak. Rank 1 is killed and resumes several times.
//
// It fails if a row has wrong values, if a step has different samples than in an uninterrupted run, or if a killed
// rank leaves a process behind. SHARDFEED_COMMAND selects the shardfeed executable that the Python package runs.
func measureSoak(ctx context.Context, c config, report func(...result)) error {
	run := soakRun{
		remoteShape:        remoteShape{sources: 4, shards: 128, rows: 256, rowBytes: 4 << 10, ranks: 2, batch: 32},
		script:             soakScript,
		cacheSize:          256e6, // about half of the data
		saveEvery:          50,
		validateEvery:      500,
		launches:           12,
		snapshotsPerLaunch: 30,
	}
	results, err := run.measure(ctx, c)
	if err != nil {
		return err
	}
	report(results...)
	return nil
}

// soakTimeout limits how long the soak test waits for a training step, and for the processes of a killed rank to
// exit.
const soakTimeout = 5 * time.Minute

func (run soakRun) measure(ctx context.Context, c config) (_ []result, err error) {
	if err := checkProcFS(); err != nil {
		return nil, err
	}
	s, err := run.newStore(ctx, c.Dir)
	if err != nil {
		return nil, err
	}
	defer s.close()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var processes processTree
	defer func() { err = errors.Join(err, processes.waitForExit(soakTimeout)) }()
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
	resume := result{Label: "longest time from a kill to the next step", Unit: "s"}
	var snapshots []resourceSnapshot
	for launch := range run.launches {
		if launch > 0 {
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
		lifetime := cmp.Or(c.Time, 30*time.Minute) / time.Duration(run.launches)
		end := began.Add(lifetime * time.Duration(launch+1))
		for left := run.snapshotsPerLaunch; left > 0; left-- {
			if err := sleep(ctx, time.Until(end)/time.Duration(left)); err != nil {
				return nil, err
			}
			snapshots = append(snapshots, takeSnapshot(&processes, s.cacheDir()))
		}
	}
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	speed := result{Label: "speed of rank 0", Unit: "steps/s"}
	speed.Value = float64(ranks[0].steps.Load()) / time.Since(began).Seconds()
	return append(run.checkForLeaks(snapshots), speed, resume), nil
}

// A resourceSnapshot records the combined resource usage of all ranks at one point in time.
type resourceSnapshot struct {
	memory, cache float64 // memory usage and disk cache size, in MB
	descriptors   float64
}

func takeSnapshot(processes *processTree, cache string) resourceSnapshot {
	descriptors, memory := processes.resourceUsage()
	return resourceSnapshot{memory: float64(memory) / 1e6, cache: float64(diskUsage(cache)) / 1e6, descriptors: float64(descriptors)}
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
func (run soakRun) checkForLeaks(snapshots []resourceSnapshot) []result {
	const tolerance = 1.05
	sixth := len(snapshots) / 6
	checkGrowth := func(name, unit string, field func(resourceSnapshot) float64) result {
		var values []float64
		for _, r := range snapshots {
			values = append(values, field(r))
		}
		early := measuring.Median(values[sixth : 2*sixth])
		late := measuring.Median(values[len(values)-sixth:])
		return resultWithTarget(name+", flat after the warm-up", late, tolerance*early, unit)
	}
	cache := checkGrowth("cache", "MB", func(r resourceSnapshot) float64 { return r.cache })
	return []result{
		checkGrowth("memory", "MB", func(r resourceSnapshot) float64 { return r.memory }),
		checkGrowth("descriptors", "open", func(r resourceSnapshot) float64 { return r.descriptors }),
		cache,
		resultWithTarget("cache, within its budget", cache.Value, tolerance*float64(run.cacheSize)/1e6, "MB"),
	}
}

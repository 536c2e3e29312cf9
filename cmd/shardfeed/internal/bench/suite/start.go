package suite

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/internal/waiting/clock"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// measureOpen measures the time to open the shards and load the first batch. The baseline opens the files and reads
// one batch's worth of bytes.
func measureOpen(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) error {
	return compare(comparison{
		workload: d.Name, measure: "start/open", baselineName: "open and read", metric: timePerItem(1, "ms"),
		subject: sumCosts(func() (spent cost, err error) {
			w := startStopwatch()
			err = loadFirstBatch(ctx, c, d, 0, 1, func() { spent = w.stop() })
			return spent, err
		}),
		baseline: timedOp(repeat(func() error { return readRawBatch(d) })),
	})
}

// readRawBatch opens every shard file, and reads one batch's worth of bytes from the first file.
func readRawBatch(d *workload.Data) error {
	names, err := shardFiles(d.Dir)
	if err != nil {
		return err
	}
	for i, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		if i == 0 {
			_, err = io.ReadFull(f, make([]byte, d.Batch*d.Bytes()/d.Rows))
		}
		f.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

func shardFiles(dir string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".arrow" {
			names = append(names, filepath.Join(dir, e.Name()))
		}
	}
	return names, err
}

// measureLaunch measures the time from launching two ranks until both have loaded a batch. The baseline launches
// ranks that do nothing.
func measureLaunch(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) error {
	if c.Program == nil {
		return nil
	}
	isNamed := slices.Contains(c.Measures, "start/launch") // if so, launch.Run explains why Windows cannot run it
	if !c.canRunRanksAsProcesses() && !isNamed {
		return nil
	}
	op := func(t task) op {
		return sumCosts(func() (cost, error) {
			seconds, err := launchTime(ctx, c.Program, t)
			return cost{amount: seconds}, err
		})
	}
	return compare(comparison{
		workload: d.Name + ", 2 processes", measure: "start/launch", baselineName: "an empty program", metric: timePerItem(1, "ms"),
		subject: op(task{Workload: d.Name, Dir: d.Dir, Seed: c.Seed}), baseline: op(task{Empty: true}),
	})
}

// launchTime launches two ranks that execute t, and returns the time in seconds until both are ready, according to
// the timestamps that they print.
func launchTime(ctx context.Context, program []string, t task) (seconds float64, err error) {
	out, in, err := os.Pipe()
	if err != nil {
		return 0, err
	}
	defer out.Close()
	begin := time.Now()
	err = launch.Run(ctx, launch.Config{Nproc: 2, Args: program, Env: append(os.Environ(), t.env()), Stdout: in, Stderr: os.Stderr})
	in.Close()
	if err != nil {
		return 0, err
	}
	// The ranks' output fits in the pipe buffer, so it is safe to read it only after they exit.
	for lines := bufio.NewScanner(out); lines.Scan(); {
		at, err := clock.Parse(lines.Text())
		if err != nil {
			return 0, fmt.Errorf("cannot parse rank output %q as a timestamp: %w", lines.Text(), err)
		}
		seconds = max(seconds, at.Sub(begin).Seconds())
	}
	return seconds, nil
}

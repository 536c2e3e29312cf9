package suite

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/internal/measuring/child"
	"github.com/shardfeed/shardfeed/internal/waiting/clock"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// startMeasures are benchmarks for shardfeed's developers. They run only as Go benchmarks.
var startMeasures = []measure{
	{"start/open", "the time to open the shards and get the first batch", everyWorkload, measureOpen},
	{"start/launch", "like start/open, but for two processes, including the time to launch them", "mnist", measureLaunch},
}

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
		subject: op(task{Workload: d.Name, Dir: d.Dir, Seed: c.Seed}), baseline: op(task{}),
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
	err = launch.Run(ctx, launch.Config{Nproc: 2, Args: program, Env: append(os.Environ(), child.ForTask(program, t).Env...), Stdout: in, Stderr: os.Stderr})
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

// runLaunched executes t in a rank that launchTime has started, and prints the time at which the rank was ready. If t
// has a workload, the rank first loads one batch of it.
func (t task) runLaunched(ctx context.Context) error {
	ready := time.Now()
	if t.Workload != "" {
		if err := t.joinAndLoad(ctx, func() { ready = time.Now() }); err != nil {
			return err
		}
	}
	fmt.Println(clock.Text(ready))
	return nil
}

// joinAndLoad connects to the other ranks and loads one batch. It calls ready as soon as the batch arrives.
func (t task) joinAndLoad(ctx context.Context, ready func()) (err error) {
	world, err := rendezvous.FromEnv()
	if err != nil {
		return err
	}
	g, err := local.Join(ctx, world)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, g.Close()) }()
	return loadFirstBatch(ctx, Config{Seed: t.Seed}, t.data(), world.Rank, world.Size, ready)
}

// loadFirstBatch opens the pipeline of a rank, calls ready when the first batch
// arrives, and closes the pipeline.
func loadFirstBatch(ctx context.Context, c Config, d *workload.Data, rank, world int, ready func()) (err error) {
	p, err := openRankPipeline(c, d, rank, world)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.close()) }()
	for _, err := range p.allBatches()(ctx, 0, 0, 1) {
		ready()
		return err
	}
	return errors.New("bench: the epoch has no batches")
}

package suite

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/internal/measuring"
	"github.com/shardfeed/shardfeed/internal/waiting/clock"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// taskVariable is the environment variable that passes a JSON-encoded task to a subprocess.
const taskVariable = "SHARDFEED_BENCH"

// A task describes the work of a benchmark subprocess, which executes it by calling Rank. At most one of the first
// four fields is set. If none is set, the process loads one batch of Workload.
type task struct {
	File    string          `json:",omitempty"` // join the parent through this rendezvous file, as rank 1 of 2
	First   *firstBatchTask `json:",omitempty"` // load the first batch of a remote dataset
	Table   *readTableTask  `json:",omitempty"` // read a generated table
	Mixture *mixtureTask    `json:",omitempty"` // read one epoch of a mixture of datasets

	Workload, Dir string `json:",omitempty"`
	Seed          uint64
	Batch         int  `json:",omitempty"` // batch size per rank; 0 means the workload's default
	Empty         bool // exit immediately, without loading anything
}

// env returns the task as an environment variable, NAME=value.
func (t task) env() string {
	text, err := json.Marshal(t)
	if err != nil {
		panic(err)
	}
	return taskVariable + "=" + string(text)
}

// newChild returns an unstarted subprocess that will execute t. program must be a command that calls Rank.
func (t task) newChild(program []string) *child {
	return &child{args: program, env: []string{t.env()}}
}

// usage describes the resources consumed by a subprocess.
type usage struct {
	seconds, megabytes float64 // elapsed time and peak memory when the process called reportToParent
	cpu                float64 // total CPU time in seconds
}

// runChild runs t in a subprocess, waits for it to exit, and returns its resource usage.
func (c Config) runChild(ctx context.Context, t task) (usage, error) {
	var report bytes.Buffer
	process := t.newChild(c.Program)
	process.stdout = &report
	began := time.Now()
	if err := process.start(ctx); err != nil {
		return usage{}, err
	}
	if err := process.wait(); err != nil {
		return usage{}, err
	}
	var at, peak int64
	if _, err := fmt.Fscan(&report, &at, &peak); err != nil {
		return usage{}, err
	}
	cpu := process.state.UserTime() + process.state.SystemTime()
	return usage{time.Unix(0, at).Sub(began).Seconds(), float64(peak) / 1e6, cpu.Seconds()}, nil
}

// reportToParent prints the current time and this process's peak memory usage, for runChild to parse. The subprocess
// measures its memory itself, because the value that Linux reports to the parent includes the parent's peak.
func reportToParent() { fmt.Println(time.Now().UnixNano(), measuring.PeakMemory()) }

// Rank is the entry point of a benchmark subprocess. The command in Config.Program must call it.
func Rank(ctx context.Context) error {
	started := time.Now()
	var t task
	if err := json.Unmarshal([]byte(os.Getenv(taskVariable)), &t); err != nil {
		return fmt.Errorf("bench: invalid task in environment variable %s: %w; this command is for internal use by benchmarks", taskVariable, err)
	}
	if t.First != nil {
		return t.First.run(ctx, t.Seed)
	}
	if t.Mixture != nil {
		return t.Mixture.run(ctx, t.Seed)
	}
	if t.Table != nil {
		return t.Table.run(ctx)
	}
	if t.File != "" {
		if isTraining := t.Workload != ""; isTraining {
			if err := divideCPUs(2); err != nil {
				return err
			}
		}
		return joinPair(ctx, t.File, 1, func(ctx context.Context, g *local.Group) error {
			return new(rankPool).serve(ctx, g, t.prepareRank)
		})
	}
	if !t.Empty {
		if err := t.joinAndLoad(ctx, func() { started = time.Now() }); err != nil {
			return err
		}
	}
	fmt.Println(clock.Text(started))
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

// prepareRank is the setupFunc of a rank that executes t. The rank trains on t.Workload, or runs all-reduces if t has
// no workload.
func (t task) prepareRank(ctx context.Context, g *local.Group) (ops []func(int) error, cleanup func() error, err error) {
	if t.Workload == "" {
		return prepareAllReduce(ctx, g)
	}
	return prepareTraining(ctx, Config{Seed: t.Seed}, t.data(), g)
}

// data returns the dataset that the parent has written to t.Dir. It can be opened, but has no samples in memory.
func (t task) data() *workload.Data {
	d := &workload.Data{Dir: t.Dir}
	for _, w := range workload.All() {
		if w.Name == t.Workload {
			d.Workload = w
		}
	}
	d.Batch = cmp.Or(t.Batch, d.Batch)
	return d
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

package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/shardfeed/shardfeed/bench/workload"
	"github.com/shardfeed/shardfeed/internal/waiting/clock"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// taskVariable is the environment variable with the task of a rank.
const taskVariable = "SHARDFEED_BENCH"

// task says what a process that calls Rank does. At most one of the first four fields is set.
// If none is, the process loads one batch of the workload.
type task struct {
	File    string       `json:",omitempty"` // run all-reduces with the rank that this file leads to
	First   *firstBatch  `json:",omitempty"` // load the first batch from a store
	Table   *readTable   `json:",omitempty"` // read a generated table
	Mixture *mixtureRank `json:",omitempty"` // read an epoch of a mixture

	Workload, Dir string `json:",omitempty"`
	Seed          uint64
	Empty         bool // load nothing and end at once
}

// env returns the task as an environment variable, NAME=value.
func (t task) env() string {
	text, err := json.Marshal(t)
	if err != nil {
		panic(err)
	}
	return taskVariable + "=" + string(text)
}

// child returns a process for the task, which isn't started yet. program must call Rank.
func (t task) child(program []string) *child {
	return &child{args: program, env: []string{t.env()}}
}

// usage is what a child process needed.
type usage struct {
	seconds, megabytes float64 // the time and the peak memory until it called reportToParent
	cpu                float64 // seconds, until it ended
}

// runChild runs a task in a new process.
func (c Config) runChild(ctx context.Context, t task) (usage, error) {
	var report bytes.Buffer
	process := t.child(c.Program)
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

// reportToParent prints what runChild reads. The child measures its own peak memory, because
// the figure that the parent gets from Linux includes the parent's peak.
func reportToParent() { fmt.Println(time.Now().UnixNano(), peakMemory()) }

// Rank runs a rank that is a separate process. The command in Config.Program
// must call it.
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
		return joinPair(ctx, t.File, 1, func(ctx context.Context, g *local.Group) error {
			return new(rankPool).serve(ctx, g, prepareAllReduce)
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

// joinAndLoad joins the other ranks and loads one batch. It calls ready when
// the loop has the batch.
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
	d := &workload.Data{Dir: t.Dir}
	for _, w := range workload.All() {
		if w.Name == t.Workload {
			d.Workload = w
		}
	}
	return loadFirst(ctx, Config{Seed: t.Seed}, d, world.Rank, world.Size, ready)
}

// loadFirst opens the pipeline of a rank, calls ready when the first batch
// arrives, and closes the pipeline.
func loadFirst(ctx context.Context, c Config, d *workload.Data, rank, world int, ready func()) (err error) {
	p, err := openChain(c, d, rank, world)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.close()) }()
	for _, err := range p.all()(ctx, 0, 0, 1) {
		ready()
		return err
	}
	return errors.New("bench: the epoch has no batches")
}

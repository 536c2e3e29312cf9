package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/shardfeed/shardfeed/bench/workload"
	"github.com/shardfeed/shardfeed/internal/clock"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// taskVariable is the environment variable with the task of a rank.
const taskVariable = "SHARDFEED_BENCH"

// task says what a process that calls Rank does. If File is set, it takes part
// in all-reduces with another rank, which it finds through that file.
// Otherwise, it loads one batch.
type task struct {
	File    string       `json:",omitempty"`
	First   *firstBatch  `json:",omitempty"` // replaces the workload
	Table   *readTable   `json:",omitempty"` // replaces the workload
	Mixture *mixtureRank `json:",omitempty"` // replaces the workload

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

// command returns a child process for the task. program must call Rank.
func (t task) command(ctx context.Context, program []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program[0], program[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), t.env()), os.Stderr
	return cmd
}

// usage is what a child process needed.
type usage struct {
	seconds, megabytes float64 // the time and the peak memory until it called reportToParent
	cpu                float64 // seconds, until it ended
}

// runChild runs a task in a new process.
func (c Config) runChild(ctx context.Context, t task) (usage, error) {
	began := time.Now()
	cmd := t.command(ctx, c.Program)
	out, err := cmd.Output()
	var at, peak int64
	if err == nil {
		_, err = fmt.Sscan(string(out), &at, &peak)
	}
	if err != nil {
		return usage{}, err
	}
	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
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
		return fmt.Errorf("bench: no valid task in %s: %w: only a benchmark can start this command", taskVariable, err)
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
	p, err := openStages(c, d, rank, world)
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

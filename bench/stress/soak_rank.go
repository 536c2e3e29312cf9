package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/measuring/child"
	pipe "github.com/shardfeed/shardfeed/pipeline"
)

// soakJob is the training configuration that is passed to soak.py as JSON.
type soakJob struct {
	Sources                  []string
	Weights                  []float64
	Validation               string
	ValidationStart          int // index of the first validation sample within the whole dataset
	Rows                     int // rows per shard
	Order                    string
	Seed                     uint64
	Batch, Rank, World       int
	SaveEvery, ValidateEvery int
	Checkpoint               string
}

// A soakRank manages the Python process of one rank in the soak test. It verifies that each training step reported by
// the process uses the same samples as an uninterrupted run.
type soakRank struct {
	number    int
	args, env []string
	processes *processTree
	fail      context.CancelCauseFunc // aborts the soak test with an error

	reference *pipe.Pipeline // used only to compute the steps of an uninterrupted run
	expected  []uint32       // expected CRC-32 of each step's sample indices
	epochs    int            // number of epochs covered by expected

	// State of the currently running process.
	process  *child.Process // nil before the first start
	output   bytes.Buffer
	steps    atomic.Int64
	stepDone chan struct{}
}

// newRank prepares a rank that trains on a mixture of all datasets in s, and validates on the last two shards. The
// caller must close it.
func (run soakRun) newRank(ctx context.Context, c config, s *store, number int) (*soakRank, error) {
	const validationShards = 2
	job := soakJob{
		Validation:      s.shardRangeURL(s.numShards-validationShards, s.numShards),
		ValidationStart: (s.numShards - validationShards) * s.rows,
		Rows:            s.rows,
		Order:           c.remoteOrder(),
		Seed:            c.Seed,
		Batch:           run.batch,
		Rank:            number,
		World:           run.ranks,
		SaveEvery:       run.saveEvery,
		ValidateEvery:   run.validateEvery,
		Checkpoint:      filepath.Join(s.dir, fmt.Sprintf("checkpoint-%d.json", number)),
	}
	for source := range run.sources {
		job.Sources = append(job.Sources, s.indexURL(source))
		job.Weights = append(job.Weights, float64(source+1))
	}
	text, err := json.Marshal(job)
	if err != nil {
		return nil, err
	}
	r := &soakRank{number: number, stepDone: make(chan struct{}, 1)}
	script := filepath.Join(s.dir, fmt.Sprintf("soak_%d.py", number))
	if err := os.WriteFile(script, []byte(run.script), 0o666); err != nil {
		return nil, err
	}
	r.args = []string{cmp.Or(c.Python, "python3"), script, string(text)}
	r.env = []string{"SHARDFEED_CACHE=" + s.cacheDir(), fmt.Sprint("SHARDFEED_CACHE_SIZE=", run.cacheSize)}
	r.env = append(r.env, localRankEnv(number, run.ranks)...)
	cfg := pipe.Config{Order: job.Order, Seed: job.Seed, BatchSize: job.Batch, Rank: job.Rank, World: job.World}
	cfg.Cache = filepath.Join(s.dir, "plan-cache")
	r.reference, err = newMixture(job.Sources, job.Weights).Open(ctx, cfg)
	return r, err
}

// start launches the training process, which resumes from the rank's checkpoint if there is one.
func (r *soakRank) start(ctx context.Context) error {
	r.output.Reset()
	r.steps.Store(0)
	process := &child.Process{Args: r.args, Env: r.env, Stdout: r}
	process.WaitDelay = time.Second // forked workers may keep the stdout pipe open
	if err := process.Start(ctx); err != nil {
		return fmt.Errorf("%w; set -python to an interpreter that has the shardfeed package installed", err)
	}
	r.process = process
	r.processes.add(process.PID)
	go func() {
		<-process.Done
		if !process.WasStopped { // the script runs forever, so any other exit is a failure
			r.fail(fmt.Errorf("rank %d exited unexpectedly (%v); see its output above", r.number, process.State))
		}
	}()
	return nil
}

// restart kills the training process and starts a new one. It returns the time in seconds from the kill to the new
// process's first training step.
func (r *soakRank) restart(ctx context.Context) (float64, error) {
	began := time.Now()
	r.kill()
	if err := r.start(ctx); err != nil {
		return 0, err
	}
	err := r.awaitSteps(ctx, 1)
	return time.Since(began).Seconds(), err
}

func (r *soakRank) kill() {
	r.processes.scan() // register the descendants before they are orphaned
	r.process.Stop()
}

func (r *soakRank) close() {
	if r.process != nil {
		r.kill()
	}
	r.reference.Close()
}

// Write receives the standard output of the training process, and verifies each complete line.
func (r *soakRank) Write(text []byte) (int, error) {
	r.output.Write(text)
	for bytes.Contains(r.output.Bytes(), []byte("\n")) {
		line, _ := r.output.ReadString('\n')
		if err := r.check(line); err != nil {
			r.fail(fmt.Errorf("rank %d: %w", r.number, err))
			return 0, err
		}
		r.steps.Add(1)
		select {
		case r.stepDone <- struct{}{}:
		default:
		}
	}
	return len(text), nil
}

func (r *soakRank) check(line string) error {
	var step, sum uint32
	if _, err := fmt.Sscanln(line, &step, &sum); err != nil {
		return fmt.Errorf("unexpected output %q from the training process: each line must contain a step number and a checksum", line)
	}
	for int(step) >= len(r.expected) {
		for planned := range r.reference.Plan().Epoch(r.epochs, 0) {
			var samples []byte
			for _, sample := range planned.Samples {
				samples = binary.LittleEndian.AppendUint64(samples, uint64(sample))
			}
			r.expected = append(r.expected, crc32.ChecksumIEEE(samples))
		}
		r.epochs++
	}
	if sum != r.expected[step] {
		return fmt.Errorf("the samples at step %d do not match those of an uninterrupted run", step)
	}
	return nil
}

// awaitSteps blocks until the current process has completed at least one more training step, and at least n steps in
// total.
func (r *soakRank) awaitSteps(ctx context.Context, n int) error {
	goal := max(int64(n), r.steps.Load()+1)
	for r.steps.Load() < goal {
		select {
		case <-r.stepDone:
		case <-time.After(soakTimeout):
			return fmt.Errorf("rank %d has made no progress for %v", r.number, soakTimeout)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

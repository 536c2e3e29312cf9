package bench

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

	pipe "github.com/shardfeed/shardfeed/pipeline"
)

// soakJob is the argument of soak.py.
type soakJob struct {
	Sources                  []string
	Weights                  []float64
	Validation               string
	ValidationStart          int // the number of the first sample of Validation in the store
	Rows                     int // of a shard
	Order                    string
	Seed                     uint64
	Batch, Rank, World       int
	SaveEvery, ValidateEvery int
	Checkpoint               string
}

// soakRank starts and kills the Python process of one rank. It compares each step that the process
// prints with the step of an unbroken run.
type soakRank struct {
	number    int
	args, env []string
	processes *family
	fail      context.CancelCauseFunc // ends the measure

	unbroken *pipe.Pipeline // for its plan only
	expected []uint32       // the CRC-32 of each step's samples
	epochs   int            // in expected

	// These belong to the current process.
	process *child // nil before the first start
	output  bytes.Buffer
	steps   atomic.Int64
	stepped chan struct{}
}

// newRank returns a rank that mixes all sources of a store, and validates on some of their shards.
// The caller closes it.
func (run soakRun) newRank(ctx context.Context, c Config, s *store, number int) (*soakRank, error) {
	const validationShards = 2
	job := soakJob{
		Validation:      s.shardRange(s.copies-validationShards, s.copies),
		ValidationStart: (s.copies - validationShards) * s.rows,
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
		job.Sources = append(job.Sources, s.index(source))
		job.Weights = append(job.Weights, float64(source+1))
	}
	text, err := json.Marshal(job)
	if err != nil {
		return nil, err
	}
	r := &soakRank{number: number, stepped: make(chan struct{}, 1)}
	script := filepath.Join(s.dir, fmt.Sprintf("soak_%d.py", number))
	if err := os.WriteFile(script, []byte(run.script), 0o666); err != nil {
		return nil, err
	}
	r.args = []string{cmp.Or(c.Soak.Python, "python3"), script, string(text)}
	r.env = []string{"SHARDFEED_CACHE=" + s.cache(), fmt.Sprint("SHARDFEED_CACHE_SIZE=", run.cacheSize)}
	r.env = append(r.env, localRank(number, run.ranks)...)
	if c.Soak.Command != "" {
		r.env = append(r.env, "SHARDFEED_COMMAND="+c.Soak.Command)
	}
	cfg := pipe.Config{Order: job.Order, Seed: job.Seed, BatchSize: job.Batch, Rank: job.Rank, World: job.World}
	cfg.Cache = filepath.Join(s.dir, "plan-cache")
	r.unbroken, err = mixtureOf(job.Sources, job.Weights).Open(ctx, cfg)
	return r, err
}

// start starts a process, which resumes from the rank's checkpoint.
func (r *soakRank) start(ctx context.Context) error {
	r.output.Reset()
	r.steps.Store(0)
	process := &child{args: r.args, env: r.env, stdout: r, family: r.processes}
	process.waitDelay = time.Second // its forks have the pipe too
	if err := process.start(ctx); err != nil {
		return fmt.Errorf("%w; set --python to an interpreter that has the shardfeed package installed", err)
	}
	r.process = process
	go func() {
		<-process.ended
		if !process.stopped { // it never ends by itself, so any status is a failure
			r.fail(fmt.Errorf("rank %d exited unexpectedly (%v); see its output above", r.number, process.state))
		}
	}()
	return nil
}

// restart kills the process and starts another. It returns the seconds until the new one has taken a step.
func (r *soakRank) restart(ctx context.Context) (float64, error) {
	began := time.Now()
	r.process.stop()
	if err := r.start(ctx); err != nil {
		return 0, err
	}
	err := r.awaitSteps(ctx, 1)
	return time.Since(began).Seconds(), err
}

func (r *soakRank) close() {
	if r.process != nil {
		r.process.stop()
	}
	r.unbroken.Close()
}

// Write takes the output of the process, and checks each complete line.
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
		case r.stepped <- struct{}{}:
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
		for planned := range r.unbroken.Plan().Epoch(r.epochs, 0) {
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

// awaitSteps waits for the next step, and until the current process has taken at least n.
func (r *soakRank) awaitSteps(ctx context.Context, n int) error {
	goal := max(int64(n), r.steps.Load()+1)
	for r.steps.Load() < goal {
		select {
		case <-r.stepped:
		case <-time.After(soakPatience):
			return fmt.Errorf("rank %d has made no progress for %v", r.number, soakPatience)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

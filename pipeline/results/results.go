// Package results runs a model on every row of a pipeline, and writes each result exactly once, even if the job is
// killed and restarted with a different number of ranks:
//
//	err := results.Write(ctx, "out", data, results.Config{}, predict)
//
// The results are JSON lines in out/rank-*.jsonl. To resume, run the same program again.
package results

// In each step, all ranks send their lines to rank 0, which alone touches the output directory (directory.go). One
// lock therefore protects the directory, and a rank that outlives a killed job cannot write to it. Where locks don't
// work, a marker file does (owner.go). At the start and at the end, the ranks verify their input (input.go).

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// Config configures [Write]. The zero Config runs a job in one process.
type Config struct {
	// Group connects the ranks of the job. nil means that this process is the only rank.
	Group Group
	// Fingerprint identifies what the results depend on besides the pipeline's files and reading options, such as the
	// model, or the version of the data of pipeline.Own. A job does not resume with a different Fingerprint.
	Fingerprint string
	// Interval is the least time between two commits, which sync the results to disk. After a kill, the steps since
	// the last commit run again. 0 means one second.
	Interval time.Duration
	// Progress, if set, is called on rank 0 at the start and after each step. doneSteps includes earlier runs.
	Progress func(doneSteps, totalSteps int)
}

// Write calls process for each batch of the first epoch of data, and writes each result to dir as one line of JSON.
// If dir has the output of an earlier run, Write continues after its last commit, and discards later lines. All ranks
// must call Write. It returns nil once the results of all ranks are committed.
//
// process must return one result for each of the b.Rows() rows, and one for each entry of b.Dropped. It is not called
// for a batch that has neither. Padding rows are not read. Include the row's number or key in each result, because the
// order of the lines depends on the sampler and the number of ranks. Write returns an error for a result that
// encoding/json cannot store, such as one that contains an error value instead of the error's message.
//
// The batch is in host memory. To run a model on a GPU, copy the batch inside process with a pinned.Feeder whose
// source yields only that batch; see docs/guides/gpu-go.md.
//
// Set pipeline.Config.GlobalBatch, so that the job can resume with a different world size. Write returns an error if
// data is a Stream or has an option that omits or repeats rows, if another job is using dir, or if the input has
// changed since the pipeline was opened or the job began. No error affects the committed results. An error on one rank
// ends Write on all ranks. If a check fails before the first step, the Group can be used for another job.
func Write[T any](ctx context.Context, dir string, data *pipeline.Pipeline, cfg Config, process func(ctx context.Context, b *batch.Batch) ([]T, error)) error {
	if cfg.Group == nil {
		cfg.Group = singleRank{}
	}
	cfg.Interval = cmp.Or(cfg.Interval, time.Second)
	j := &job{Config: cfg, dir: dir, data: handle.MustEngine[*engine.Pipeline](data), process: encodeResults(process)}
	defer j.unlock() // after a panic
	err := j.run(ctx)
	if shared, isShared := err.(sharedError); isShared {
		err = shared.error
	} else if err != nil {
		cfg.Group.Fail(err)
	}
	if err := errors.Join(err, j.unlock()); err != nil {
		return fmt.Errorf("results: %w", err)
	}
	return nil
}

// job holds the state of one rank during a call to Write.
type job struct {
	Config
	dir        string
	data       *engine.Pipeline
	process    func(context.Context, *batch.Batch) ([]byte, error) // returns a batch's results as JSON lines
	input      *inputFingerprint
	out        *directory // nil except on rank 0
	totalSteps int        // the maximum step count over all ranks
}

func (j *job) run(ctx context.Context) error {
	doneSteps, err := j.resume(ctx)
	if err != nil {
		return err
	}
	j.reportProgress(doneSteps)
	if err := j.runSteps(ctx, doneSteps); err != nil {
		if j.out != nil {
			_ = j.out.commit() // keeps the steps that all ranks have finished, if possible
		}
		return err
	}
	return j.finish(ctx)
}

// finish commits the last results and marks the job as finished, unless the input of a rank has changed meanwhile.
func (j *job) finish(ctx context.Context) error {
	changeErr := j.input.checkUnchanged(ctx, j.dir)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	err := shareError(ctx, j.Group, changeErr)
	if _, hasChanged := err.(sharedError); hasChanged && j.out != nil {
		_ = j.input.invalidate(j.out) // err is the more useful error
	}
	if err != nil {
		return err
	}
	if j.out != nil {
		err = j.out.finish()
	}
	return shareError(ctx, j.Group, err)
}

// unlock closes the output directory, if it is open.
func (j *job) unlock() error {
	if j.out == nil {
		return nil
	}
	return j.out.close()
}

// resume moves the pipeline to the last commit, and prepares the directory for appending. It returns the number of
// committed steps. It changes the directory only after all checks have passed.
func (j *job) resume(ctx context.Context) (doneSteps int, err error) {
	saved, err := j.open(ctx)
	cursors, err := exchange(ctx, j.Group, saved, err)
	if err != nil {
		return 0, err
	}
	if cursors[0] != (sampler.Cursor{}) { // j.open has compared the input
		cursors[0].Order = fingerprint.Unknown + cursors[0].Order
	}
	epoch, doneSteps, err := j.data.Resume(cursors[0])
	if err != nil {
		err = fmt.Errorf("cannot resume the job: %w; restore the original data and sampler settings, "+
			"including the global batch size, or use an empty output directory", err)
	}
	if err := shareError(ctx, j.Group, err); err != nil {
		return 0, err
	}
	if j.totalSteps, err = checkRanksAgree(ctx, j.Group, j.data, j.input); err != nil {
		return 0, err
	}
	if isFinished := epoch > 0; isFinished {
		doneSteps = j.totalSteps
	}
	if j.out != nil {
		err = j.out.openForAppend(j.Group.Size(), j.input)
	}
	return doneSteps, shareError(ctx, j.Group, err)
}

// open checks this rank's pipeline and input. On rank 0, it also locks the directory, and returns the position of the
// last commit.
func (j *job) open(ctx context.Context) (saved sampler.Cursor, err error) {
	if err := checkPipeline(j.data, j.Group); err != nil {
		return saved, err
	}
	if j.Group.Rank() == 0 {
		if j.out, err = lockDirectory(j.dir, j.data.Config().Warn); err != nil {
			return saved, err
		}
	}
	if j.input, err = newInputFingerprint(ctx, j.data, j.Fingerprint); err != nil || j.out == nil {
		return saved, err
	}
	return j.out.committed.Cursor, j.input.verify(j.out)
}

// runSteps processes the steps from firstStep to the end of the epoch.
func (j *job) runSteps(ctx context.Context, firstStep int) error {
	step := firstStep
	if step < j.data.Steps() {
		for b, err := range readWithoutPadding(ctx, j.data, firstStep) {
			if err != nil {
				return err
			}
			// A source's own SkipBad, which checkPipeline cannot see, also permits replacing rows.
			if hasSkipped := j.data.LostRows()+j.data.BadRows() > 0; hasSkipped && !j.data.Config().DropBad {
				return errReplacesRows
			}
			lines, err := j.process(ctx, b)
			if err != nil {
				return fmt.Errorf("step %d: %w", step, err)
			}
			if err := j.finishStep(ctx, step, lines); err != nil {
				return err
			}
			step++
		}
	}
	for ; step < j.totalSteps; step++ { // this rank has no rows in the last steps
		if err := j.finishStep(ctx, step, nil); err != nil {
			return err
		}
	}
	return nil
}

// finishStep sends this rank's results for step to rank 0. Rank 0 writes the results of all ranks, and commits them
// if Config.Interval has elapsed since the last commit.
func (j *job) finishStep(ctx context.Context, step int, lines []byte) error {
	linesByRank, err := j.Group.AllGather(ctx, lines)
	if err != nil || j.out == nil {
		return err
	}
	if err := j.out.addStep(linesByRank, cursorAfter(j.data, step)); err != nil {
		return err
	}
	if time.Since(j.out.committedAt) >= j.Interval {
		if err := j.out.commit(); err != nil {
			return err
		}
	}
	j.reportProgress(step + 1)
	return nil
}

func (j *job) reportProgress(doneSteps int) {
	if j.Progress != nil && j.Group.Rank() == 0 {
		j.Progress(doneSteps, j.totalSteps)
	}
}

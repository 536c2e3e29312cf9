package convert

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/output"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// conversion writes the rows of a table to shards, as a job of package output. Which rows a shard
// has depends only on the table and the options, so all attempts at a part write the same.
type conversion struct {
	job       output.Job
	table     *shards.Table
	splits    []split
	shardRows int // the rows in a shard
	stepRows  int // the rows that are copied at once
	plan      identity
	progress  func(done, total int)
}

// planName is the file in a finished output that has the identity of its conversion: see output.Job.Receipt.
const planName = ".plan"

// newJob returns the job of a conversion to out, without its plan. A conversion with one part keeps
// nothing after an error. With several parts, finished work stays, and a part can resume.
func newJob(out string, opts Options) output.Job {
	j := output.Job{Out: out, Suffix: ".parts", Receipt: planName, Repeatable: true}
	j.Config = upload.Config{Part: opts.Part, Parts: max(1, opts.Parts), Resume: opts.Parts > 1, Temporary: opts.Parts <= 1}
	if len(opts.Split) > 0 {
		j.Tables = append(slices.Sorted(maps.Keys(opts.Split)), "train")
	}
	return j
}

// run writes this process's share of the shards. It reports whether the output is complete.
func (c *conversion) run(ctx context.Context) (complete bool, err error) {
	c.job.Plan, err = json.Marshal(c.plan)
	if err != nil {
		return false, err
	}
	c.job.Agree = func(stored json.RawMessage) error { return c.plan.check(stored, c.job.Target().Name()) }
	return c.job.Run(ctx, output.Writer{
		Write: func(a output.Attempt, recorded output.Part) error { return c.write(ctx, a, recorded) },
		Join:  func(output.Attempt, []output.Part) ([]byte, error) { return c.job.Plan, nil },
		Accept: func(receipt []byte) error {
			if err := c.plan.check(receipt, c.job.Out); err != nil {
				return fmt.Errorf("the output exists already: %w", err)
			}
			return nil
		},
	})
}

// write writes the tables of this process that have no record yet.
func (c *conversion) write(ctx context.Context, a output.Attempt, recorded output.Part) error {
	tables := c.outputTables()
	if recorded.Done {
		tables = nil
	}
	if err := c.copy(ctx, a, tables[min(len(tables), len(recorded.Segments)):]); err != nil {
		return err
	}
	return a.Done(nil)
}

// copy writes tables, and adds each to the attempt.
func (c *conversion) copy(ctx context.Context, a output.Attempt, tables []outputTable) error {
	total, done := 0, 0
	for _, t := range tables {
		total += t.end - t.first
	}
	err := c.table.Follow(singleEpoch(func(yield func(batch.Step) bool) {
		for _, step := range c.steps(tables) {
			if !yield(step) {
				return
			}
		}
	}))
	if err != nil {
		return err
	}
	c.progress(0, total)
	var w *shards.Writer
	defer func() {
		if w != nil {
			w.Abort() // does nothing after Close
		}
	}()
	last := -1
	next := func() error {
		if err := finish(w); err != nil || last < 0 {
			return err
		}
		return a.Add(tables[last].segment, tables[last].split.name, nil)
	}
	for i, step := range c.steps(tables) {
		if i != last {
			if err := next(); err != nil {
				return err
			}
			if w, err = shards.Create(filepath.Join(a.Dir(tables[i].segment), output.TableName), shards.WriterConfig{RowsPerShard: c.shardRows}); errors.Is(err, fs.ErrExist) {
				w = nil // another process has just written it
			} else if err != nil {
				return err
			}
			last = i
		}
		if w != nil {
			if err := w.Copy(ctx, c.table, step); err != nil {
				return err
			}
		}
		done += len(step.Samples)
		c.progress(done, total)
	}
	return next()
}

// finish closes a table, if there is one. Another process may have written the same.
func finish(w *shards.Writer) error {
	if w == nil {
		return nil
	}
	if err := w.Close(); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

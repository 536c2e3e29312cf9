package convert

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/value/coltype"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/output"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// conversion writes the rows of a table to shards. The work may be divided into "parts", one per process. An
// "attempt" is one run of a part, and package output records its progress. The contents of a shard depend only
// on the table and the options, so all attempts at a part write identical shards.
type conversion struct {
	job         output.Job
	table       *shards.Table       // the source
	reader      *shards.TypedReader // reads the table with its Arrow types; used only if plan.Typed is set
	columnTypes []coltype.Type      // the column types seen so far in this part
	splits      []split             // the subsets to write, such as test and train
	shardRows   int                 // the rows in a shard
	stepRows    int                 // the rows that are copied at once
	plan        identity            // the input and options, on which all parts must agree
	progress    func(done, total int)
}

// planName is the name of the "receipt", a file in the finished output that stores conversion.plan. A later run
// reads it to check that the output is from the same conversion.
const planName = ".plan"

// newJob returns the job of a conversion to out, without its plan. A conversion with one part keeps
// nothing after an error. With several parts, finished work stays, and a part can resume.
func newJob(out string, opts Options) output.Job {
	j := output.Job{Out: out, Suffix: ".parts", Receipt: planName, Repeatable: true}
	hasSeveralParts := opts.Parts > 1
	j.Config = upload.Config{Part: opts.Part, Parts: max(1, opts.Parts), Resume: hasSeveralParts, Temporary: !hasSeveralParts}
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
	// Agree is called with the plan of the part that started first.
	c.job.Agree = func(stored json.RawMessage) error { return c.plan.check(stored, c.job.Target().Name()) }
	return c.job.Run(ctx, output.Writer{
		// Write produces this part's shards.
		Write: func(a output.Attempt, recorded output.Part) error { return c.write(ctx, a, recorded) },
		// Join runs once all parts are done. It returns the plan as the "receipt", which is stored in the output.
		Join: func(a output.Attempt, parts []output.Part) ([]byte, error) {
			return c.job.Plan, c.unifySchemas(ctx, a, parts)
		},
		// Accept is called if the output is already complete, and checks that it is from the same conversion.
		Accept: func(receipt []byte) error {
			if err := c.plan.check(receipt, c.job.Out); err != nil {
				return fmt.Errorf("the output already exists: %w", err)
			}
			return nil
		},
	})
}

// unifySchemas gives the output of all parts the same schema. With JSON input the schemas may differ, because they are
// inferred from the values.
func (c *conversion) unifySchemas(ctx context.Context, a output.Attempt, parts []output.Part) error {
	if !c.plan.Typed {
		return nil
	}
	// Fit rewrites the output whose column types are narrower than the common ones.
	return output.Fit(ctx, a, parts, storesTensors, c.shardRows)
}

// write writes this part's output tables, skipping those that an earlier attempt has recorded as finished. An output
// table is a range of one split's rows, written as one or more shards.
//
// Package output calls a finished output table a "segment". recorded.Segments has a JSON note for each, which lists
// the column types seen up to then.
func (c *conversion) write(ctx context.Context, a output.Attempt, recorded output.Part) error {
	tables := c.outputTables()
	if recorded.Done {
		tables = nil
	}
	if segments := len(recorded.Segments); segments > 0 && c.plan.Typed {
		// Continue with the column types that the earlier attempt had reached.
		var lastNote output.Keys // package output calls columns "keys"
		if err := json.Unmarshal(recorded.Segments[segments-1], &lastNote); err != nil {
			return fmt.Errorf("the progress records in %s are corrupt: %w; "+
				"remove that path and run this part of the conversion again", recorded.Name, err)
		}
		c.columnTypes = lastNote.Keys
	}
	finished := min(len(tables), len(recorded.Segments))
	if err := c.copy(ctx, a, tables[finished:]); err != nil {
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
	sources := []*shards.Table{c.table}
	if c.plan.Typed {
		sources = c.reader.Tables()
	}
	// Announce the upcoming rows, so that the sources can prefetch their files.
	for _, table := range sources {
		if err := table.Follow(singleEpoch(c.steps(tables))); err != nil {
			return err
		}
	}
	c.progress(0, total)
	index := 0 // numbers the steps across all tables, as they were announced
	for _, t := range tables {
		w := tableWriter{conversion: c, dir: filepath.Join(a.Dir(t.segment), output.TableName)}
		for step := range c.steps([]outputTable{t}) {
			step.Index = index
			index++
			if err := w.copy(ctx, step); err != nil {
				return errors.Join(err, w.abort())
			}
			done += len(step.Samples)
			c.progress(done, total)
		}
		if err := w.close(); err != nil {
			return err
		}
		note, err := json.Marshal(output.Keys{Keys: c.columnTypes})
		if err == nil {
			err = a.Add(t.segment, t.split.name, note)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

package convert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/output"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// Options configure a conversion. The zero Options copy all rows in order.
type Options struct {
	// Rows is the number of rows per shard. If it is 0, it is derived from Size.
	Rows int
	// Size is the approximate size of a shard in bytes. 0 means 128 MB.
	Size int64
	// Split maps subdirectory names to random fractions of the rows, as in {"test": 0.1}. The remaining rows go
	// to the subdirectory "train".
	Split map[string]float64
	// Shuffle writes the rows in random order.
	Shuffle bool
	// Seed selects the rows of Split and the order of Shuffle.
	Seed uint64
	// Part and Parts divide the conversion among several processes. Part is the index of this process, from 0 to
	// Parts-1. A Parts of 0 means 1. Apart from Part, all processes must use the same table, directory and
	// options.
	Part, Parts int
	// Progress, if not nil, is called with the number of rows that this process has written, and its total.
	Progress func(done, total int)
	// Warn receives messages about outages of the destination object storage. If it is nil, they go to
	// slog.Warn. It may be called from any goroutine.
	Warn func(message string)
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	switch {
	case o.Rows < 0:
		return fault.Optionf("convert: invalid Options.Rows %d: the number of rows per shard cannot be negative", o.Rows)
	case o.Size < 0:
		return fault.Optionf("convert: invalid Options.Size %d: the shard size cannot be negative", o.Size)
	case o.Part < 0 || o.Part >= cmp.Or(o.Parts, 1):
		return fault.Optionf("convert: invalid Options.Part %d/%d: "+
			"the part index must be at least 0 and less than the number of parts (for example, 0/8 to 7/8)", o.Part, o.Parts)
	}
	total := 0.0
	for _, name := range slices.Sorted(maps.Keys(o.Split)) {
		share := o.Split[name]
		total += share
		validShare := share > 0 && total < 1 // false for NaN
		if !isValidSplitName(name) {
			return fault.Optionf("convert: invalid Options.Split %s=%v: "+
				"the split name must be a plain directory name other than \"train\", without a leading dot", name, share)
		}
		if !validShare {
			return fault.Optionf("convert: invalid Options.Split %s=%v: "+
				"expected a positive fraction, such as test=0.1; the fractions must add up to less than 1", name, share)
		}
	}
	return nil
}

// isValidSplitName reports whether name is a single, non-hidden path element other than the reserved "train".
func isValidSplitName(name string) bool {
	isSingleElement := filepath.IsLocal(name) && name == filepath.Base(name)
	return isSingleElement && name[0] != '.' && name != "train"
}

// Check reports the errors of [Write] that do not depend on the table: invalid options, a non-empty
// directory, or object storage that is not writable. Call it first to fail early if opening the table is slow.
func Check(dir string, opts Options) error {
	_, err := prepare(upload.WithSession(context.Background(), opts.Warn), dir, opts)
	return err
}

// prepare implements Check, and returns the job that writes to dir.
func prepare(ctx context.Context, dir string, opts Options) (j output.Job, err error) {
	if err := disk.CheckTarget(dir); err != nil {
		return j, fmt.Errorf("convert: %w", err)
	}
	if dir == "" {
		return j, errors.New("convert: no output directory specified")
	}
	if err := opts.Validate(); err != nil {
		return j, err
	}
	dirAsGiven := dir
	if upload.IsURL(dir) {
		dir = strings.TrimSuffix(dir, "/")
	} else if dir, err = filepath.Abs(dir); err != nil {
		return j, err
	}
	j = newJob(dir, opts)
	_, err = j.Target().Check(ctx) // a finished conversion is not an error, since other parts may have completed it
	if _, occupied := errors.AsType[output.Occupied](err); occupied && !upload.IsURL(dir) {
		return j, fmt.Errorf("output %s already exists; specify a different directory", dirAsGiven)
	}
	return j, err
}

// Write writes the rows of table to dir, which must be empty or not exist. It returns the
// directories of shards: dir, or one for each split. dir appears when it is complete.
//
// Open the table with shards.Options.Nulls to preserve its nulls. Write controls the table's prefetching with
// Follow, so nothing else should read the table meanwhile. The caller must close the table.
//
// With several parts, only the last process to finish completes dir, and the earlier ones return no directories.
// The shards are the same as with a single process. After an error or cancellation, only finished parts are
// kept, so run the failed part again. Write returns an error if a part's files or options differ from those of
// the first part. This check reads local files one extra time.
//
// dir may be a prefix in object storage, such as s3://bucket/train. Then the processes need no
// shared disk, and a failed part resumes after its last shard: see package upload.
func Write(ctx context.Context, table *shards.Table, dir string, opts Options) (dirs []string, err error) {
	ctx = upload.WithSession(ctx, opts.Warn)
	c := conversion{table: table, progress: opts.Progress}
	if c.job, err = prepare(ctx, dir, opts); err != nil {
		return nil, err
	}
	if c.progress == nil {
		c.progress = func(int, int) {}
	}
	remote := upload.IsURL(dir)
	if c.splits, err = splitRows(table.Len(), opts.Split, opts.Shuffle, opts.Seed); err != nil {
		return nil, err
	}
	// Choose the number of rows per shard.
	if err := c.measure(ctx, opts.Rows, cmp.Or(opts.Size, 128e6)); err != nil {
		return nil, err
	}
	if c.reader, err = table.TypedReader(); err != nil {
		return nil, err
	}
	c.plan.Typed = c.reader != nil // not every table can be read with its Arrow types
	if c.plan.Typed {
		defer c.reader.Close()
	}
	c.plan.HiddenKeys = true // also store the JSON keys that are not columns of batches
	if c.job.Parts > 1 || remote {
		// Add the hashes on which all parts must agree to c.plan. This also turns off Typed or HiddenKeys if the first
		// part was written without them.
		if err := c.identify(ctx, opts); err != nil {
			return nil, err
		}
	}
	if c.plan.Typed && c.plan.HiddenKeys {
		if err := c.reader.AddHiddenKeys(); err != nil {
			return nil, err
		}
	}
	complete, err := c.run(ctx)
	if err != nil || !complete {
		return nil, err
	}
	for _, s := range c.splits {
		if remote {
			dirs = append(dirs, strings.TrimSuffix(c.job.Out+"/"+s.name, "/"))
		} else {
			dirs = append(dirs, filepath.Join(dir, s.name))
		}
	}
	return dirs, nil
}

// Package cache decodes data sets into Arrow shards on the local disk, and keeps the
// parts that are needed next. Package cachedir manages the directory that has them.
package cache

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Options say how to decode and read a data set. shards.Options describes them.
type Options struct {
	Dir       string
	Size      int64
	Format    format.Options
	Read      mapped.Options
	Retype    Retype
	CopyFiles bool
	SkipBad   int
	Skipped   func(error)
	Progress  func(Progress) // must not be nil
	Warn      func(string)   // must not be nil
}

// Progress is shards.Progress.
type Progress struct {
	Source      string
	Done, Parts int
	Rows        int
	Waiting     string
}

// Small is the size of data that Open decodes at once. Tests change it.
var Small = int64(256 << 20)

// Open opens a data set that has to be decoded first. It returns a *Lazy if some
// parts aren't decoded yet.
func Open(ctx context.Context, path string, f *format.Format, files []source.File, opts Options) (mapped.Reader, error) {
	ctx = format.KeepingWhole(ctx, opts.Read.WholeColumns())
	opts.Format.Wanted = opts.wanted()
	a := planner{path, f, files, opts}.open(ctx)
	a.keep()
	ctx, d, err := a.ctx, a.dataset, a.err
	if err != nil {
		return nil, err
	}
	d.warn(d.about.Warnings)
	if opts.Read.Whole && f.Name == "images" {
		columns, err := readDecoded(d.columnsDir())
		if err != nil {
			return nil, fmt.Errorf("shards: %w", err)
		}
		opts.Read.ClassFolders = slices.ContainsFunc(columns.types, func(c format.Column) bool { return len(c.Classes) > 0 })
	}
	return d.reader(ctx, opts, true)
}

// skipping returns a function that allows to leave out Options.SkipBad rows.
func skipping(opts Options) func(*format.RowError) error {
	var mu sync.Mutex
	seen := map[string]bool{}
	return func(bad *format.RowError) error {
		mu.Lock()
		defer mu.Unlock()
		if seen[bad.Error()] { // a part may be read again
			return nil
		}
		if len(seen) == opts.SkipBad {
			return fmt.Errorf("more than %d rows can't be read: %w", opts.SkipBad, bad)
		}
		if seen[bad.Error()] = true; opts.Skipped != nil {
			opts.Skipped(bad)
		}
		return nil
	}
}

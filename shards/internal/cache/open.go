package cache

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/filecopy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
	"github.com/shardfeed/shardfeed/shards/internal/retype"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Options say how to decode and read a data set. shards.Options describes them.
type Options struct {
	Dir           string
	Size          int64
	Format        format.Options
	Read          mapped.Options
	Retype        retype.Options
	CopyFiles     bool
	KeepDownloads bool
	SkipBad       int
	Skipped       func(error)
	Timeout       time.Duration         // 0 means 5 minutes
	Progress      func(progress.Report) // must not be nil
	Warn          func(string)          // must not be nil

	Split, Config string
	Counts        []int // the rows of each file, or nil; then all files have the same columns

	downloads *filecopy.Entry // or nil
	survey    *survey         // nil unless an index is being made
	mode      format.Mode     // newDataset sets all but Skip
}

// Reading returns Options.Read, completed for a format.
func (o Options) Reading(f *format.Format) mapped.Options {
	o.Read.Archive = f != nil && f.Archive
	o.Read.SkipBad = o.SkipBad > 0
	return o.Read
}

// Small is the size of data that Open decodes at once. Tests change it.
var Small = int64(256 << 20)

// Open opens a data set that has to be decoded first. It returns a *Lazy if some
// chunks aren't decoded yet.
func Open(ctx context.Context, path string, f *format.Format, files []source.File, opts Options) (mapped.Reader, error) {
	opts.Format = opts.Chosen(f)
	in := listedInput(path, f, files)
	if opts.downloads = newDownloads(in, opts); opts.downloads != nil {
		ctx = source.WithStored(ctx, opts.downloads.Open)
	}
	a := planner{in, opts}.open(ctx)
	a.keep()
	if opts.downloads != nil {
		closeDownloads(opts.downloads, a)
	}
	if a.err != nil {
		return nil, a.err
	}
	if err := a.checkBad(); err != nil { // the entry may come from a higher limit
		return nil, fmt.Errorf("shards: %w", err)
	}
	return a.table(a.ctx, opts)
}

// eager reports whether Open decodes all rows. A rank may need only its share of remote or indexed
// data, so that is decoded on demand, unless its nulls decide a type or must be counted.
func (d *dataset) eager(types []format.Column) bool {
	read := d.opts.Read
	mayNeedFloat := slices.ContainsFunc(d.wanted.Of(types), func(c format.Column) bool {
		c = decode.StoredType(c)
		fill, _ := read.Filling(schema.Column{Field: c.Field, Kind: string(c.Kind)}) // opening returns the error
		return fill.Misfit != nil
	})
	whole := !d.remote() || !read.Whole && (len(d.meta.Chunks) == 1 || read.Nulls) // whole values may never be read
	return d.meta.Bytes <= Small && (mayNeedFloat || d.index == nil && whole)
}

// table returns the reader of a data set that is loaded.
func (d *dataset) table(ctx context.Context, opts Options) (mapped.Reader, error) {
	d.warn(d.meta.Warnings)
	types, err := decode.ReadColumns(d.columnsDir())
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	keys, err := FindKeys(ctx, d.path, d.index, opts, types)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	opts.Read = opts.Reading(d.format)
	opts.Read.Order = format.OrderOf(keys)
	if opts.Read.Whole && d.format.ImageFolder {
		opts.Read.ClassFolders = slices.ContainsFunc(types, func(c format.Column) bool { return len(c.Classes) > 0 })
	}
	opts.Read.Photos = format.Photos(types)
	opts.Read.OneLength = format.OneLength(types)
	r, err := d.reader(ctx, opts, types)
	return r, d.offerFileNames(err)
}

// skipping returns a function that accepts up to Options.SkipBad bad rows.
func skipping(opts Options) func(*format.RowError) error {
	var mu sync.Mutex
	seen := map[string]bool{}
	return func(bad *format.RowError) error {
		mu.Lock()
		defer mu.Unlock()
		if seen[bad.Error()] { // a chunk may be read again
			return nil
		}
		if len(seen) == opts.SkipBad {
			return fmt.Errorf("too many bad rows to skip: more than %d rows cannot be read: %w", opts.SkipBad, bad)
		}
		seen[bad.Error()] = true
		if opts.Skipped != nil {
			opts.Skipped(bad)
		}
		return nil
	}
}

package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/cache/filecopy"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// Options configures how a dataset is decoded and read. See shards.Options for details.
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
	Notes         note.Sink

	// Run, if not empty, restricts the cached rows to callers with the same value. See cachedir.JoinRun.
	Run string

	Split, Config string
	Counts        []int // row count of each file, or nil; if set, all files must have the same schema

	// SkipsLostFiles says that the reader of an index may skip missing files. SkipBad is then the index's own limit.
	SkipsLostFiles bool
	// IsReopened says that the caller has opened the dataset before, and so knows that it has bad rows.
	IsReopened bool

	downloads *filecopy.Entry // local copies of remote files, or nil
	indexScan *indexScan      // nil unless an index is being built
	afterOpen func(func())    // defers a call until the table is open; set by openProtected
	mode      format.Mode     // set by newDataset, except for mode.Skip
}

// ReadOptions returns o.Read with the settings derived from format f and o.SkipBad filled in. f may be nil.
func (o Options) ReadOptions(f *format.Format) mapped.Options {
	o.Read.Archive, o.Read.Folder = f != nil && f.Archive, f != nil && (f.Folder || f.ZippedFolder)
	o.Read.SkipBad = o.SkipBad > 0
	if f != nil && f.Takes&format.TakesCSV != 0 {
		o.Read.FillText = respellFillText(o.Read.FillText, o.Format.Hashes)
	}
	return o.Read
}

// ConvertsColumns reports whether any column's values differ from those in the files, which rules out reading them in place.
func (o Options) ConvertsColumns() bool {
	return o.Retype.Any() || len(o.Format.Hashes)+len(o.Format.Units)+len(o.Format.Widenings) > 0
}

// MaxEagerBytes is the size of the largest dataset that Open decodes up front. Tests override it.
var MaxEagerBytes = int64(256 << 20)

// Open opens a dataset that has to be decoded into the cache. It returns a *Lazy if chunks are decoded or evicted on
// demand.
func Open(ctx context.Context, path string, f *format.Format, files []source.File, opts Options) (mapped.Reader, error) {
	return openProtected(opts, func(opts Options) (mapped.Reader, error) { return openFiles(ctx, path, f, files, opts) })
}

// errEntryDeleted indicates that a cache entry was deleted while its table was being opened.
var errEntryDeleted = errors.New("the cache entry was deleted while the dataset was being opened; " +
	"don't clear the cache while a program is starting, or give that program its own SHARDFEED_CACHE")

// openProtected calls open, and protects every entry that open loads from eviction until it returns. By then, the
// table protects its own entry. The user may still delete an entry, so open is then called again.
func openProtected(opts Options, open func(Options) (mapped.Reader, error)) (r mapped.Reader, err error) {
	var releases []func()
	defer func() {
		for _, release := range releases {
			release()
		}
	}()
	opts.afterOpen = func(release func()) { releases = append(releases, release) }
	for range 3 {
		if r, err = open(opts); !errors.Is(err, errEntryDeleted) {
			break
		}
	}
	return r, err
}

func openFiles(ctx context.Context, path string, f *format.Format, files []source.File, opts Options) (mapped.Reader, error) {
	opts.Format = opts.FormatOptions(f)
	var hasReported atomic.Bool
	if skipped := opts.Skipped; skipped != nil {
		opts.Skipped = func(err error) { hasReported.Store(true); skipped(err) }
	}
	in := newListedInput(path, f, files)
	opts.downloads = newDownloads(in, opts)
	if opts.downloads != nil {
		ctx = source.WithLocalCopies(ctx, opts.downloads.Open)
	}
	a := planner{in, opts}.open(ctx)
	a.reportSkipped()
	if opts.downloads != nil {
		closeDownloads(opts.downloads, a)
	}
	if a.err != nil {
		return nil, a.err
	}
	if err := a.checkDoubts(); err != nil {
		return nil, err
	}
	if err := a.checkBadRowLimit(); err != nil { // the entry may have been written with a higher limit
		return nil, fmt.Errorf("shards: %w", err)
	}
	if a.meta.Bad > 0 && !hasReported.Load() && !opts.IsReopened { // another call has decoded the files
		opts.Notes.Warnf("%s: skipping bad rows (%d in total), which were reported when the files were first decoded", a.path, a.meta.Bad)
	}
	return a.openTable(a.ctx, opts)
}

// shouldDecodeEagerly reports whether Open should decode all rows up front, as it does for small local datasets.
// Remote or indexed data is normally decoded on demand, because a rank may need only a fraction of it. Exceptions
// include small datasets whose nulls affect a column type or must be counted.
func (d *dataset) shouldDecodeEagerly(types []format.Column) bool {
	read := d.opts.Read
	mayNeedFloat := slices.ContainsFunc(d.wanted.Filter(types), func(c format.Column) bool {
		c = decode.StoredType(c)
		// any error is reported when the table is opened
		fill, _ := read.NullFill(schema.Column{Field: c.Field, Kind: string(c.Kind)})
		return fill.TypeErr != nil
	})
	wantsAllRows := !d.isRemote() || !read.Whole && (len(d.meta.Chunks) == 1 || read.Nulls) // unflattened values may never be read
	return d.meta.Bytes <= MaxEagerBytes && (mayNeedFloat || d.index == nil && wantsAllRows)
}

// openTable completes the read options from the stored schema, and returns a reader for the dataset. load must have
// succeeded.
func (d *dataset) openTable(ctx context.Context, opts Options) (_ mapped.Reader, err error) {
	defer func() {
		if errors.Is(err, fs.ErrNotExist) && !cachedir.Exists(d.columnsDir()) {
			err = fmt.Errorf("%w: %w", err, errEntryDeleted)
		}
	}()
	d.notes.Add(d.meta.Warnings...)
	types, err := decode.ReadColumns(d.columnsDir())
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	d.columnTypes = types
	keys, err := FindKeys(ctx, opts.Notes, d.path, d.index, opts, types)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	opts.NoteFillCorrection(opts.Notes, d.format)
	opts.Read = opts.ReadOptions(d.format)
	opts.Read.Order = format.ColumnOrder(keys)
	opts.Read.Classes = retype.ClassNames(types, d.meta.Categories)
	if opts.Read.Whole && d.format.ImageFolder {
		opts.Read.ClassFolders = len(opts.Read.Classes) > 0
	}
	opts.Read.ClassFolderColumns = format.FolderImageColumns(types)
	opts.Read.OneLength = format.EqualLengthColumns(types)
	r, err := d.newReader(ctx, opts, types)
	return r, d.suggestFileNameColumn(err)
}

// newSkipFunc returns a callback for format.Mode.Skip that reports each bad row once, and returns an error if there
// are more than opts.SkipBad.
func newSkipFunc(opts Options) func(*format.RowError) error {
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

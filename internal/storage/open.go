package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/cache/filecopy"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Open implements shards.Open.
func Open(path string, opts Options) (*Table, error) {
	given := opts
	defer opts.startProgressMonitor(path)()
	pinned := cachedir.Pin(path)
	var rows mapped.Reader
	found, err := findFiles(path, &opts)
	releaseCopies, leaveRun := func() {}, func() {}
	unpin := func() {
		pinned()
		releaseCopies()
		leaveRun()
		source.Release(opts.Context)
	}
	hasUnknownTime := false
	var opened *source.OpenedFiles
	if err == nil {
		if found.Index == nil { // an index verifies its files itself
			opened, opts.Context = source.RecordOpened(opts.Context, found.Files)
		}
		hasUnknownTime, leaveRun = opts.joinRunIfModTimeUnknown(path, found)
		releaseCopies = opts.useBucketCopies(path, found, forTable)
		rows, err = openReader(path, found, &opts)
		source.TrimCache(opts.Context, opts.CacheSize)
	}
	if err != nil {
		unpin()
		return nil, err
	}
	t := &Table{unpin: unpin, snapshot: found.Snapshot}
	t.version, t.maxLength = computeVersion(rows, found.Files, opts), opts.MaxLength
	t.origin, t.opened = lazyOrigin(found, opts), opened
	t.findLoss = cache.WrapIfLost
	t.locate = cache.NewLocator(rows)
	t.files = found.FileSizes()
	t.explicitFormat = explicitFormat(found, opts)
	if lazy, ok := lazyReader(rows); ok {
		t.footprint = lazy
	}
	if slices.ContainsFunc(rows.Columns(), schema.Column.Ragged) { // only if needed, because the loader retains the file list
		t.loadHistograms = found.HistogramLoader(opts.Context, opts.Notes)
	}
	t.isRemote = found.IsRemote()
	t.categories = cache.Categories(rows)
	t.setRows(rows)
	t.setTraits(path, found, given)
	types, _ := cache.TypesOf(rows)
	if err := t.compareMatrixWithTraining(path, opts, types); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	if err := opts.checkDeclaredTypes(path, t, types); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	t.checkNestedFill(path, given.WithDefaults())
	t.traits.HasUnknownTime = hasUnknownTime
	t.traits.Corrections = opts.corrections()
	t.traits.Files = found.FingerprintListing(opts.Context)
	if err := t.findFixedLists(opts); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	hasClasses := slices.ContainsFunc(t.columns, func(c Column) bool { return len(c.Classes) > 0 })
	t.byClass = hasClasses && found.Format != nil && found.Format.ImageFolder
	t.originals = newOriginals(t, path, found, given)
	if t.originals == nil && cache.MayLackKeys(rows) {
		t.openWhole = func() (*Table, error) { return Open(path, t.wholeOptions(given)) }
	}
	return t, nil
}

// findFiles discovers the data files at path for opening as a Table. It also fills in the defaults of opts.
func findFiles(path string, opts *Options) (*discover.Found, error) {
	return findFilesFor(path, opts, forTable)
}

// openMode specifies whether a dataset is opened as a Table, for indexing, or as a Stream.
type openMode int

const (
	forTable openMode = iota
	forIndex
	forStream
)

func findFilesFor(path string, opts *Options, mode openMode) (*discover.Found, error) {
	*opts = opts.WithDefaults() // first, because the caller needs the context to clean up after an error
	opts.logCorrections()
	if opts.MaxLength > 0 {
		opts.exemptions = new(schema.Exemptions)
	}
	if opts.Timeout < 0 {
		return nil, fault.Optionf("shards: invalid Options.Timeout %v: must not be negative", opts.Timeout)
	}
	err := cmp.Or(opts.checkHashTypes(), opts.checkTimeTypes())
	if err != nil {
		return nil, err
	}
	if opts.Context, err = inflight.With(opts.Context); err != nil {
		return nil, err
	}
	if source.IsRemote(path) {
		if err := opts.prepareRemoteAccess(); err != nil {
			return nil, err
		}
	} else {
		root, _ := cachedir.Root(opts.Cache) // files that are read in place need no cache directory
		opts.Context = source.With(opts.Context, root, opts.Warn)
	}
	discoverOpts := opts.DiscoverOptions()
	discoverOpts.Indexing = mode == forIndex
	discoverOpts.Reading = mode != forIndex
	discoverOpts.Streaming = mode == forStream
	discoverOpts.SkipBad = opts.SkipBad
	found, err := discover.Find(opts.Context, path, discoverOpts)
	if err == nil && found.Index != nil {
		opts.WarnAboutIndexOptions(redact.Path(path), found.Index)
		found.Index, err = opts.shareHashesWithIndex(redact.Path(path), opts.withTimeUnits(found.Index))
	}
	isLocalIndex := err == nil && found.Index != nil && !source.IsRemote(path)
	if isLocalIndex && source.IsRemote(found.Index.Files.Base) {
		err = opts.prepareRemoteAccess()
	}
	if err == nil && mode != forStream { // a stream counts missing files itself
		err = opts.skipLostFiles(found.Lost)
	}
	if split, ok := errors.AsType[*discover.SplitError](err); ok {
		err = (*SplitError)(split)
	}
	return found, err
}

// skipLostFiles reports each missing file as one skipped row. It returns an error if more than o.SkipBad files are
// missing.
func (o *Options) skipLostFiles(lost []discover.Lost) error {
	if len(lost) == 0 {
		return nil
	}
	if len(lost) > o.SkipBad {
		return fault.Optionf("shards: %w; to skip all missing files, set Options.SkipBad to at least %d", lost[0].Err, len(lost))
	}
	o.Warn(fmt.Sprintf("%v; rows with a missing file are skipped (%d in total)", lost[0].Err, len(lost)))
	for _, f := range lost {
		if o.Skipped != nil {
			o.Skipped(format.Mark(f.Err, fault.ErrWarned))
		}
	}
	return nil
}

// prepareRemoteAccess creates the cache directory and configures o.Context for reading remote files.
func (o *Options) prepareRemoteAccess() error {
	root, err := cachedir.Root(o.Cache)
	if err == nil {
		_ = cachedir.Create(root) // also tags the directory as a cache; any error is reported during decoding
		o.Context = source.With(o.Context, root, o.Warn)
	}
	return err
}

// SplitError is returned by [Open] when a dataset has several splits, such as training and test data, and none was
// selected.
type SplitError struct {
	Path string
	// Splits maps each split name, such as "train", "test" or "validation", to the path that opens it.
	// Options.Split accepts the same names.
	Splits map[string]string
}

// Error names the splits and their paths.
func (e *SplitError) Error() string { return (*discover.SplitError)(e).Error() }

// joinRunIfModTimeUnknown reports whether the dataset is on a mount that does not provide real modification times. A
// file may then have changed unnoticed, so o is configured to share cached rows only with the processes that
// have the dataset open at the same time. Call leave when the table is closed.
func (o *Options) joinRunIfModTimeUnknown(path string, found *discover.Found) (isUnknown bool, leave func()) {
	if !source.HasUnknownTime(o.Context, found.FirstFileName()) {
		return false, func() {}
	}
	o.run, leave = cachedir.JoinRun(o.Cache, o.CacheSize, cachedir.Absolute(path))
	return true, leave
}

// useBucketCopies applies filecopy.Use to o.Context.
func (o *Options) useBucketCopies(path string, found *discover.Found, mode openMode) (release func()) {
	o.Context, release = filecopy.Use(o.Context, path, found, filecopy.Options{
		Cache: o.Cache, CacheSize: o.CacheSize, Tokens: o.Tokens, IsStreaming: mode == forStream, IsIndexing: mode == forIndex,
	})
	return release
}

// OpenPart returns an in-memory table with a copy of the rows of part. It is used by package shards/records.
func OpenPart(part format.Part, opts Options) (*Table, error) {
	opts = opts.WithDefaults()
	if opts.Whole || opts.retypeOptions().Any() {
		return nil, fault.Optionf("shards: %s: Options.Whole and category columns are not supported for in-memory data; "+
			"write the rows to a file, and open that file instead", part.Name)
	}
	if err := cmp.Or(opts.checkHashTypes(), opts.checkTimeTypes()); err != nil {
		return nil, err
	}
	hashes, _ := opts.splitTypes()
	part = opts.timeUnits().Part(hashes.Part(part))
	rows, types, err := cache.DecodeInMemory(opts.Context, part, nil, opts.readOptions())
	if needsFloat, ok := errors.AsType[*mapped.NeedsFloat](err); ok {
		opts.Warn(floatConversionWarning(needsFloat.Columns))
		rows, types, err = cache.DecodeInMemory(opts.Context, part, needsFloat.Columns, opts.readOptions())
	}
	if err != nil {
		return nil, err
	}
	t := &Table{
		traits:         opts.buildTraits("arrow", types, traits.Traits{}),
		unpin:          func() {},
		findLoss:       cache.WrapIfLost,
		origin:         func() Origin { return Origin{Options: opts.describe()} },
		locate:         cache.NewLocator(rows),
		files:          new(discover.Found).FileSizes(),
		maxLength:      opts.MaxLength,
		loadHistograms: func(context.Context) ([]histogram.Shard, error) { return nil, nil },
	}
	t.setColumnTraits(rows)
	t.setRows(rows)
	return t, nil
}

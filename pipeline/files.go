package pipeline

import (
	"reflect"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/pipeline/internal/orderedopen"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// Files returns a Dataset with the rows of a file, directory, glob pattern or URL: see shards.Open. Zero fields
// of opts default to the values in Config.Options.
func Files(path string, opts shards.Options) Dataset {
	return files{path: path, opts: opts, latest: new(snapshot)}.dataset()
}

// Borrowed returns the rows of a table that is open already. path is what it was opened with. The
// pipeline doesn't close the table: the caller does, after the pipeline.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
func Borrowed(t *shards.Table, path string) Dataset {
	return Dataset{open: func(opts shards.Options, _ view.Use) (*view.Set, error) { return view.Borrowed(t, path, opts), nil }}
}

// snapshot holds a list of files from shards.Table.Snapshot, or nil.
type snapshot = atomic.Pointer[[]byte]

// files is a Dataset without operations. It lists its files anew at each Open.
//
// Select, Split and Weighted need fixed row numbers, so they use a frozen copy, which always reads the
// same files. If the original was opened before, the copy takes its latest listing. Otherwise the copy
// lists the files once, at its first Open.
type files struct {
	path   string
	opts   shards.Options
	latest *snapshot // the latest listing; shared with the frozen copies
	kept   *snapshot // nil in the original; in a frozen copy, its listing, which may be unset until the first Open
}

// dataset wraps f as a Dataset.
func (f files) dataset() Dataset { return Dataset{open: f.open, frozen: f.frozen} }

// isFrozen reports whether f always reads the same files. Its listing may not have been made yet.
func (f files) isFrozen() bool { return f.kept != nil }

// frozen returns a frozen copy of f. The receiver is a value, so the original is unchanged.
func (f files) frozen() Dataset {
	if !f.isFrozen() {
		f.kept = new(snapshot)
		f.kept.Store(f.latest.Load())
	}
	return f.dataset()
}

// open opens the files, and records their listing for later opens.
func (f files) open(common shards.Options, use view.Use) (*view.Set, error) {
	opts := f.options(common)
	if f.isFrozen() && f.kept.Load() != nil {
		opts.Snapshot = *f.kept.Load()
	}
	set, err := view.Files(f.path, opts, use)
	if err != nil {
		return nil, err
	}
	listing := set.Tables()[0].Snapshot()
	if !f.isFrozen() {
		f.latest.Store(&listing)
		return set, nil
	}
	// A frozen copy stores its listing only where there is none yet.
	f.latest.CompareAndSwap(nil, &listing)
	isFirstListing := f.kept.CompareAndSwap(nil, &listing)
	madeNewListing := opts.Snapshot == nil
	if madeNewListing && !isFirstListing {
		// A concurrent open stored its listing first, and may have seen other files. Retry with that listing.
		set.Close()
		return f.open(common, use)
	}
	return set, nil
}

// options returns f.opts, with each zero field taken from common.
func (f files) options(common shards.Options) shards.Options {
	merged := f.opts
	for field, v := range reflect.ValueOf(&merged).Elem().Fields() {
		if field.IsExported() && v.IsZero() {
			v.Set(reflect.ValueOf(common).FieldByIndex(field.Index))
		}
	}
	// The context and the allocator always come from the pipeline.
	merged.Context = common.Context
	merged.Alloc = common.Alloc
	// Sources are opened in parallel. Wrap the callbacks, such as Warn, so that they are called in source order.
	return orderedopen.Hooks(merged)
}

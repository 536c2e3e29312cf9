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
	kept   *snapshot // the listing that it always reads; nil unless it is frozen
}

func (f files) dataset() Dataset { return Dataset{f.open, f.frozen} }

func (f files) frozen() Dataset {
	if f.kept == nil {
		f.kept = new(snapshot)
		f.kept.Store(f.latest.Load())
	}
	return f.dataset()
}

func (f files) open(common shards.Options, use view.Use) (*view.Set, error) {
	opts := f.options(common)
	if f.kept != nil && f.kept.Load() != nil {
		opts.Snapshot = *f.kept.Load()
	}
	set, err := view.Files(f.path, opts, use)
	if err != nil {
		return nil, err
	}
	seen := set.Tables()[0].Snapshot()
	if f.kept == nil {
		f.latest.Store(&seen)
		return set, nil
	}
	f.latest.CompareAndSwap(nil, &seen)
	first := f.kept.CompareAndSwap(nil, &seen)
	if !first && opts.Snapshot == nil { // another goroutine was faster, and may have seen other files
		set.Close()
		return f.open(common, use)
	}
	return set, nil
}

// options returns f.opts, with each zero field taken from common.
func (f files) options(common shards.Options) shards.Options {
	all := f.opts
	for field, v := range reflect.ValueOf(&all).Elem().Fields() {
		if field.IsExported() && v.IsZero() {
			v.Set(reflect.ValueOf(common).FieldByIndex(field.Index))
		}
	}
	all.Context = common.Context
	all.Alloc = common.Alloc
	return orderedopen.Hooks(all)
}

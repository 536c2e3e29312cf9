package pipeline

import (
	"reflect"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/pipeline/internal/orderedopen"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// Files returns the rows of a file, directory, pattern or URL: see shards.Open. Config.Options has
// the defaults for the options that are zero.
func Files(path string, opts shards.Options) Dataset {
	return files{path: path, opts: opts, latest: new(snapshot)}.dataset()
}

// Borrowed returns the rows of a table of path that the caller closes after the pipeline. It is plumbing.
func Borrowed(t *shards.Table, path string) Dataset {
	var d Dataset
	d.frozen = func() Dataset { return d }
	d.open = func(opts shards.Options, _ view.Use) (*view.Set, error) { return view.Borrowed(t, path, opts), nil }
	return d
}

// snapshot holds a result of shards.Table.Snapshot, or nil.
type snapshot = atomic.Pointer[[]byte]

// files is a Dataset without operations.
type files struct {
	path   string
	opts   shards.Options
	latest *snapshot // of the files that it has seen last
	kept   *snapshot // of the files that it always reads; nil if each Open lists them anew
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

// options returns f.opts with those of common in place of zeros.
func (f files) options(common shards.Options) shards.Options {
	all := f.opts
	for field, v := range reflect.ValueOf(&all).Elem().Fields() {
		if field.IsExported() && v.IsZero() {
			v.Set(reflect.ValueOf(common).FieldByIndex(field.Index))
		}
	}
	all.Context, all.Alloc = common.Context, common.Alloc
	return orderedopen.Hooks(all)
}

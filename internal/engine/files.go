package engine

import (
	"reflect"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file defines the Dataset of a set of files. It comes in two forms. fileDataset lists the files anew at each
// Open. frozenFileDataset always reads the same ones, for operations that need fixed row numbers.
//
// For example, take d := Files(...), and sel := d.Select(rows), which freezes d. If d has been opened, sel reads the
// files that d found last. Otherwise sel reads those that exist at its own first Open.

// Files implements pipeline.Files.
func Files(path string, opts storage.Options) Dataset {
	return fileDataset{path: path, opts: opts, latest: new(fileList)}.dataset()
}

// Borrowed returns the rows of a table that is open already. path is what it was opened with. The
// pipeline doesn't close the table: the caller does, after the pipeline.
func Borrowed(t *storage.Table, path string) Dataset {
	return Dataset{open: func(common openOptions, _ view.ReadMode) (*view.Set, error) {
		return view.Borrowed(t, path, common.Options), nil
	}}
}

// fileList holds a list of files from storage.Table.Snapshot, or nil if the files have not been listed yet.
type fileList = atomic.Pointer[[]byte]

// fileDataset implements the Dataset returned by Files. It lists the files under path again each time it is opened.
type fileDataset struct {
	path   string
	opts   storage.Options
	latest *fileList // the most recent file list; shared by all copies of this value
}

// dataset wraps f as a Dataset.
func (f fileDataset) dataset() Dataset { return Dataset{open: f.open, freeze: f.freeze} }

// open opens the files that currently match f.path, and saves the file list in f.latest.
func (f fileDataset) open(common openOptions, mode view.ReadMode) (*view.Set, error) {
	set, err := view.OpenFiles(f.path, withDefaults(f.opts, common), mode)
	if err != nil {
		return nil, err
	}
	f.latest.Store(snapshotFileList(set))
	return set, nil
}

// snapshotFileList returns the encoded list of the files in set, which must have been created by view.OpenFiles.
func snapshotFileList(set *view.Set) *[]byte { return new(set.Tables()[0].Snapshot()) }

// freeze returns a Dataset that always reads the files that f found when it was last opened. If f was never opened,
// the file list is fixed when the returned Dataset is first opened.
func (f fileDataset) freeze() Dataset {
	fixed := new(fileList)
	fixed.Store(f.latest.Load())
	return frozenFileDataset{original: f, files: fixed}.dataset()
}

// frozenFileDataset is a dataset that reads the same list of files each time it is opened, so that its row numbers
// are stable.
type frozenFileDataset struct {
	original fileDataset // the dataset that was frozen
	files    *fileList   // the files to read; never changes once set
}

// dataset wraps f as a Dataset.
func (f frozenFileDataset) dataset() Dataset { return Dataset{open: f.open, freeze: f.dataset} }

// open opens the files in f's saved file list. If no list has been saved yet, it opens the files that currently exist
// and saves their list for later calls.
func (f frozenFileDataset) open(common openOptions, mode view.ReadMode) (*view.Set, error) {
	opts := withDefaults(f.original.opts, common)
	if fixed := f.files.Load(); fixed != nil {
		opts.Snapshot = *fixed
	}
	set, err := view.OpenFiles(f.original.path, opts, mode)
	if err != nil {
		return nil, err
	}
	opened := snapshotFileList(set)
	// If the original has never been opened, give it this listing, so that its later frozen copies read the same files.
	f.original.latest.CompareAndSwap(nil, opened)
	isFirstListing := f.files.CompareAndSwap(nil, opened)
	madeNewListing := opts.Snapshot == nil
	if madeNewListing && !isFirstListing {
		// A concurrent open stored its listing first, and may have seen other files. Retry with that listing.
		set.Close()
		return f.open(common, mode)
	}
	return set, nil
}

// withDefaults returns a copy of opts in which each zero field is filled in from defaults. Context and Alloc always
// come from defaults.
func withDefaults(opts storage.Options, defaults openOptions) storage.Options {
	merged := opts
	for field, v := range reflect.ValueOf(&merged).Elem().Fields() {
		if field.IsExported() && v.IsZero() {
			v.Set(reflect.ValueOf(defaults.Options).FieldByIndex(field.Index))
		}
	}
	// Without Pad, nothing is truncated after Config.Transform, so MaxLength must still find a list in the files.
	if len(merged.Pad) == 0 {
		merged.LoosePad = opts.LoosePad
	}
	// The context and the allocator always come from the pipeline.
	merged.Context = defaults.Context
	merged.Alloc = defaults.Alloc
	// Sources are opened in parallel. Wrap the callbacks, such as Warn, so that they are called in source order.
	return defaults.scope.Hooks(merged)
}

package indexing

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// indexer scans data files to build an index. In a multi-process job, it may instead scan only a share of the files
// and log the results. It does not cache any rows.
type indexer struct {
	*Job
	share cache.Share

	mu sync.Mutex
	// warnings collects the warnings emitted while decoding rows. The index stores only those selected by
	// note.NeededAtOpen, because the rest are emitted again when the rows are read.
	warnings []note.Note
}

// captureWarnings wraps p so that warnings emitted while reading it are appended to x.warnings. Only the warnings
// selected by note.NeededAtOpen are also forwarded to the caller's sink.
func (x *indexer) captureWarnings(p format.Part) format.Part {
	read, typed := p.Read, p.Typed
	p.Read = func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
		reading, warnings := notes.Collect()
		err := read(ctx, reading, write)
		if err != nil {
			return err
		}
		notes.Add(note.NeededAtOpen(warnings())...)
		x.mu.Lock()
		defer x.mu.Unlock()
		x.warnings = append(x.warnings, warnings()...)
		return nil
	}
	if typed != nil {
		p.Typed = func(columns []format.Column) format.Part { return x.captureWarnings(typed(columns)) }
	}
	return p
}

// build scans the files and returns the index. If x covers only a share of the files, it logs the scan results and
// returns a nil index.
func (x *indexer) build(ctx context.Context) (*index.Index, error) {
	var mu sync.Mutex
	sidecars := map[string]source.File{}
	ctx = source.WatchSiblings(ctx, func(f source.File) {
		mu.Lock()
		defer mu.Unlock()
		sidecars[f.Name] = f
	})
	flat, err := x.scan(ctx, false)
	if err != nil {
		return nil, err
	}
	o := x.Options
	all := &index.Index{Format: x.Format.Name, Groups: flat.Groups, Flat: flat.View, Warnings: flat.Warnings}
	all.SelectionRevision, all.Corrections = 1, x.Corrections
	all.NullsRevision = csv.NullsRevision(o.Format.CSV)
	all.SeparatorRevision = csv.SeparatorRevision(o.Format.CSV)
	all.Options = index.Options{Options: o.Format, Split: o.Split, Config: o.Config, SkipBad: o.SkipBad, Categories: flat.Categories, Missing: o.Retype.Missing}
	all.Options.NoClasses = o.Format.Classes != nil && len(o.Format.Classes) == 0
	if all.Lengths, err = x.histograms(ctx, flat); err != nil {
		return nil, err
	}
	if x.needsNestedScan(flat) {
		whole, err := x.scan(ctx, true)
		if err != nil {
			return nil, err
		} else if !reflect.DeepEqual(whole.View, flat.View) {
			all.Whole = &whole.View
		}
	}
	for _, f := range x.Files {
		delete(sidecars, f.Name)
	}
	files := slices.Clip(x.Files)
	for _, name := range slices.Sorted(maps.Keys(sidecars)) {
		files = append(files, sidecars[name])
	}
	all.Files, err = source.NewInventory(files, x.indexDir())
	if err == nil && !source.IsRemote(all.Files.Base) {
		err = x.addChecksums(ctx, files, &all.Files, sum(flat.View.Shards))
	}
	slices.SortFunc(x.warnings, note.Compare)
	notes := note.Limit(o.Notes)
	notes.Add(x.warnings...)
	all.Files.NumSiblings = len(sidecars)
	if err != nil || x.share.Parts > 1 {
		return nil, err
	}
	notes.Add(all.Warnings...)
	return all, nil
}

// scan determines the dataset's columns and row counts. Nested columns are flattened unless keepNested is set.
func (x *indexer) scan(ctx context.Context, keepNested bool) (*cache.ScanResult, error) {
	opts, share := x.Options, x.share
	opts.Read.Whole = keepNested
	if keepNested {
		opts.Skipped = nil // the first scan has already reported the skipped rows
	}
	share.Wrap = x.captureWarnings
	found, err := cache.ScanForIndex(ctx, x.Path, x.Format, x.Files, opts, share)
	if err != nil {
		return nil, err
	}
	if x.Shards != nil {
		found.View.Shards = x.Shards
	} else if !slices.Equal(found.Units, found.View.Shards) {
		found.View.Units = found.Units
	}
	return found, nil
}

// needsNestedScan reports whether the dataset may have nested columns, which require a second scan without
// flattening. flat is the result of the first scan.
func (x *indexer) needsNestedScan(flat *cache.ScanResult) bool {
	if x.Format.OnlyJSONNests {
		return flat.Nested
	}
	return !x.Format.IsFlat(x.Files)
}

// addChecksums stores the checksums of the local files in v, reusing any that are already known. rows is used only
// for progress reports.
func (x *indexer) addChecksums(ctx context.Context, files []source.File, v *source.Inventory, rows int) error {
	v.Sums, v.Tails = make([]uint32, len(files)), make([]uint32, len(files))
	identity := cache.FileIdentities()
	var done atomic.Int64
	size := func(i int) int64 { return files[i].Size }
	return progress.ForEach(ctx, len(files), 8, inflight.FromContext(ctx), size, func(ctx context.Context, i int) (err error) {
		var sums [2]uint32
		if key := scanlog.Key(identity(files[i])); x.share.Has(i) && !x.share.Log.Get(key, &sums) {
			if i < len(x.Checksums) {
				sums[0] = x.Checksums[i]
			} else if sums[0], err = source.Sum(ctx, files[i]); err != nil {
				return err
			}
			if sums[1], err = source.TailSum(ctx, files[i]); err != nil {
				return err
			}
			x.share.Log.Put(key, sums)
		}
		v.Sums[i], v.Tails[i] = sums[0], sums[1]
		x.Options.Progress(progress.Report{Source: x.Path, Done: int(done.Add(1)), Parts: len(files), Rows: rows})
		return nil
	})
}

func sum(values []int) (n int) {
	for _, v := range values {
		n += v
	}
	return n
}

package cache

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// indexer makes an index, or a share of the notes for one. It stores no rows.
type indexer struct {
	*Job
	log         *scanlog.Log
	part, parts int
	last        *scan

	mu sync.Mutex
	// warnings are about the rows. The index doesn't store them, since decoding gives them again.
	warnings []string
}

// listening returns a part that adds the warnings about its rows to x.warnings.
func (x *indexer) listening(p format.Part) format.Part {
	read, typed := p.Read, p.Typed
	p.Read = func(ctx context.Context, write func([]format.Column) error) error {
		ctx, warnings := format.Collect(ctx)
		err := read(ctx, write)
		if err != nil {
			return err
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		x.warnings = append(x.warnings, warnings()...)
		return nil
	}
	if typed != nil {
		p.Typed = func(columns []format.Column) format.Part { return x.listening(typed(columns)) }
	}
	return p
}

func (x *indexer) isMine(i int) bool { return i%x.parts == x.part }

// build returns the index, or nil if it has done only a share.
func (x *indexer) build(ctx context.Context) (*index.Index, error) {
	var mu sync.Mutex
	beside := map[string]source.File{}
	ctx = source.WatchBeside(ctx, func(f source.File) {
		mu.Lock()
		defer mu.Unlock()
		beside[f.Name] = f
	})
	flat, err := x.view(ctx, false)
	if err != nil {
		return nil, err
	}
	about, o := x.last.meta, x.Options
	all := &index.Index{Format: x.Format.Name, Groups: about.Groups, Flat: flat, Warnings: about.Warnings}
	all.Options = index.Options{Options: o.Format, Split: o.Split, Config: o.Config, SkipBad: o.SkipBad, Categories: about.Categories, Missing: o.Retype.Missing}
	all.Options.NoClasses = o.Format.Classes != nil && len(o.Format.Classes) == 0
	if all.Lengths, err = x.histograms(flat.Shards); err != nil {
		return nil, err
	}
	if x.wholeMayDiffer() {
		whole, err := x.view(ctx, true)
		if err != nil {
			return nil, err
		} else if !reflect.DeepEqual(whole, flat) {
			all.Whole = &whole
		}
	}
	for _, f := range x.Files {
		delete(beside, f.Name)
	}
	files := slices.Clip(x.Files)
	for _, name := range slices.Sorted(maps.Keys(beside)) {
		files = append(files, beside[name])
	}
	if all.Files, err = source.NewInventory(files, x.indexDir()); err == nil && !source.IsRemote(all.Files.Base) {
		err = x.sum(ctx, files, &all.Files)
	}
	slices.Sort(x.warnings)
	LimitWarnings(o.Warn)(x.warnings)
	all.Files.Beside = len(beside)
	if err != nil || x.parts > 1 {
		return nil, err
	}
	LimitWarnings(o.Warn)(all.Warnings)
	return all, nil
}

// view scans the data with flat columns, or with whole values.
func (x *indexer) view(ctx context.Context, whole bool) (v index.View, err error) {
	opts := x.Options
	opts.indexer, opts.Read.Whole = x, whole
	if whole {
		opts.Skipped = nil // they were reported
	}
	a := planner{listedInput(x.Path, x.Format, x.Files), opts}.open(ctx)
	a.keep()
	if errors.Is(a.err, errShareDone) {
		return v, nil
	} else if a.err != nil {
		return v, a.err
	}
	s := x.last
	v = index.View{Columns: format.Store(s.types), Plan: a.plan, Shards: s.meta.Shards}
	v.Parts.Rows, v.Parts.Bytes = s.sizes()
	for i := range s.parts {
		v.Parts.Groups = append(v.Parts.Groups, s.parts[i].at.Group)
		v.Parts.Bytes[i] = max(v.Parts.Bytes[i], s.parts[i].File.Size) // elsewhere, the rows may be copied
	}
	if x.Shards != nil {
		v.Shards = x.Shards
	} else if !slices.Equal(s.meta.Units, v.Shards) {
		v.Units = s.meta.Units
	}
	return v, nil
}

// wholeMayDiffer reports whether whole values need a scan of their own.
func (x *indexer) wholeMayDiffer() bool {
	if x.Format.OnlyJSONNests {
		return x.last.nested.Load()
	}
	return !x.Format.IsFlat(x.Files)
}

// sum adds the checksums of local files.
func (x *indexer) sum(ctx context.Context, files []source.File, v *source.Inventory) error {
	v.Sums, v.Tails = make([]uint32, len(files)), make([]uint32, len(files))
	identity, rows := identities(), sum(x.last.meta.Shards)
	var done atomic.Int64
	return progress.ForEach(ctx, len(files), 8, func(i int) int64 { return files[i].Size }, func(ctx context.Context, i int) (err error) {
		var sums [2]uint32
		if key := scanlog.Key(identity(files[i])); x.isMine(i) && !x.log.Get(key, &sums) {
			if i < len(x.Sums) {
				sums[0] = x.Sums[i]
			} else if sums[0], err = source.Sum(ctx, files[i]); err != nil {
				return err
			}
			if sums[1], err = source.TailSum(ctx, files[i]); err != nil {
				return err
			}
			x.log.Put(key, sums)
		}
		v.Sums[i], v.Tails[i] = sums[0], sums[1]
		x.Options.Progress(progress.Report{Source: x.Path, Done: int(done.Add(1)), Parts: len(files), Rows: rows})
		return nil
	})
}

package engine

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/engine/orderedopen"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Dataset implements pipeline.Dataset.
type Dataset struct {
	// open opens the files as tables, and applies the operations. common contains the default options for all tables.
	// mode specifies how later operations read the rows: view.Direct if they only renumber rows, and a higher value if
	// they copy, bucket or pack them.
	open   func(common openOptions, mode view.ReadMode) (*view.Set, error)
	freeze func() Dataset // returns a copy with a fixed list of files; nil if there is nothing to freeze
}

// openOptions contains the settings that are shared by all sources of a Dataset when it is opened.
type openOptions struct {
	storage.Options
	warnResume func(string)      // Config.WarnResume
	readLimit  view.ReadLimit    // limits concurrent reads while Open measures row lengths in custom datasets
	scope      orderedopen.Scope // the place of the source among those that are opened in parallel
}

// Select implements pipeline.Dataset.Select.
func (d Dataset) Select(rows []int) Dataset {
	d = freeze(d).rejectStreams("select", "to read only part of a stream, filter rows in the stream's transform, or open fewer files")
	return d.derive(view.Direct, func(s *view.Set) (*view.Set, error) { return s.Select(rows) })
}

// Split implements pipeline.Dataset.Split.
func (d Dataset) Split(fraction float64, seed uint64, classes []int) (some, rest Dataset) {
	d = freeze(d).rejectStreams("split", splitStreamsAdvice) // frozen once, for both sides
	side := func(isRest bool) Dataset {
		return d.derive(view.Direct, func(s *view.Set) (*view.Set, error) { return s.Split(fraction, seed, classes, isRest) })
	}
	return side(false), side(true)
}

// SplitByClass implements pipeline.Dataset.SplitByClass.
func (d Dataset) SplitByClass(fraction float64, seed uint64, column string) (some, rest Dataset) {
	d = freeze(d).rejectStreams("split", splitStreamsAdvice)
	// The first side to be opened reads the classes. The other side must use the same ones, or the two could overlap,
	// because options such as Fill can change the column.
	var sharedClasses atomic.Pointer[[]int]
	side := func(isRest bool) Dataset {
		return d.derive(view.Direct, func(s *view.Set) (*view.Set, error) {
			if sharedClasses.Load() == nil {
				classes, err := s.ReadClasses(column)
				if err != nil {
					return nil, err
				}
				sharedClasses.CompareAndSwap(nil, &classes)
			}
			return s.Split(fraction, seed, *sharedClasses.Load(), isRest)
		})
	}
	return side(false), side(true)
}

// SplitShards implements pipeline.Dataset.SplitShards.
func (d Dataset) SplitShards(fraction float64, seed uint64, sizes []int) (some, rest Dataset) {
	d = freeze(d).rejectStreams("split", splitStreamsAdvice)
	// Without sizes, the first side to be opened stores the sizes of its shards here. The other side must use the same
	// ones, or the two could overlap, because options can change how tiny files are joined into shards.
	var sharedSizes atomic.Pointer[[]int]
	if sizes != nil {
		sharedSizes.Store(&sizes)
	}
	side := func(isRest bool) Dataset {
		return d.derive(view.Direct, func(s *view.Set) (*view.Set, error) {
			if sharedSizes.Load() == nil {
				units, err := s.Units()
				if err != nil {
					return nil, err
				}
				sharedSizes.CompareAndSwap(nil, &units)
			}
			return s.SplitShards(fraction, seed, *sharedSizes.Load(), isRest)
		})
	}
	return side(false), side(true)
}

// Weighted implements pipeline.Dataset.Weighted.
func (d Dataset) Weighted(weights []float64, length int) Dataset {
	d = freeze(d).rejectStreams("weighted", "to sample some rows more often than others, "+
		"put them in a separate stream and mix streams by weight")
	return d.derive(view.Direct, func(s *view.Set) (*view.Set, error) { return s.Weighted(weights, length) })
}

// Concat implements pipeline.Concat.
func Concat(sets ...Dataset) Dataset { return compose(sets, view.Copied, view.Concat) }

// Mix implements pipeline.Mix.
func Mix(sets []Dataset, weights []float64, length int) Dataset {
	return compose(sets, view.Copied, func(parts []*view.Set) (*view.Set, error) { return view.Mix(parts, nil, weights, length) })
}

// Source mirrors pipeline.Source, which documents the fields that both have.
type Source struct {
	Name   string
	Data   Dataset
	Weight float64
}

// MixNamed implements pipeline.MixNamed.
func MixNamed(sources []Source, length int) Dataset {
	var sets []Dataset
	var names []string
	var weights []float64
	for _, s := range sources {
		sets = append(sets, s.Data)
		names = append(names, s.Name)
		weights = append(weights, s.Weight)
	}
	return compose(sets, view.Copied, func(parts []*view.Set) (*view.Set, error) { return view.Mix(parts, names, weights, length) })
}

// Packing mirrors pipeline.Packing, which documents the fields that both have.
type Packing struct {
	Length   int
	Column   string
	Strategy string
	Pad      int
	LossMask string
	Flatten  bool
	Keep     KeptColumns
	TooLong  string
}

// KeptColumns implements pipeline.KeptColumns.
type KeptColumns struct{ text string } // each name follows a zero byte

// Keep implements pipeline.Keep.
func Keep(names ...string) (k KeptColumns) {
	for _, name := range names {
		k.text += "\x00" + name
	}
	return k
}

// Names implements pipeline.KeptColumns.Names.
func (k KeptColumns) Names() []string { return strings.Split(k.text, "\x00")[1:] }

// Pack implements pipeline.Dataset.Pack.
func (d Dataset) Pack(p Packing) Dataset {
	packing := view.Packing{
		Length:   p.Length,
		Column:   p.Column,
		Strategy: p.Strategy,
		Pad:      p.Pad,
		LossMask: p.LossMask,
		Flatten:  p.Flatten,
		Keep:     p.Keep.Names(),
		TooLong:  p.TooLong,
	}
	use := view.Packed
	if len(packing.Keep) > 0 {
		use = view.PackedWithKeep
	}
	return d.derive(use, func(s *view.Set) (*view.Set, error) { return s.Pack(packing) })
}

// Bucket implements pipeline.Dataset.Bucket.
func (d Dataset) Bucket(tokens int, column string) Dataset {
	return d.BucketBy(Bucketing{Size: float64(tokens), Column: column})
}

// Bucketing mirrors pipeline.Bucketing, which documents the fields that both have.
type Bucketing struct {
	Size    float64
	Column  string
	Lengths []float64
}

// BucketBy implements pipeline.Dataset.BucketBy.
func (d Dataset) BucketBy(b Bucketing) Dataset {
	d = d.rejectStreams("bucket", "to batch rows of different lengths, pack the stream or pad its batches")
	return d.derive(view.Bucketed, func(s *view.Set) (*view.Set, error) { return s.Bucket(view.Bucketing(b)) })
}

// splitStreamsAdvice is the advice for a user who tries to split a stream.
const splitStreamsAdvice = "divide the files and create a separate stream for each split"

// rejectStreams returns a copy of d that fails to open if it contains a Stream. It guards operations that require a
// known row count. The error message includes the operation's name and the given advice.
func (d Dataset) rejectStreams(operation, advice string) Dataset {
	return d.derive(view.Direct, func(s *view.Set) (*view.Set, error) { return s, s.CheckNoStreams(operation, advice) })
}

// freeze returns a version of d with a fixed file list, so that files added later do not shift its row numbers.
func freeze(d Dataset) Dataset {
	if d.freeze == nil {
		return d
	}
	return d.freeze()
}

// derive returns a Dataset that lazily applies op to d. The mode tells d how op will use its rows, for example by
// copying them or packing them into sequences.
func (d Dataset) derive(mode view.ReadMode, op func(*view.Set) (*view.Set, error)) Dataset {
	return compose([]Dataset{d}, mode, func(parts []*view.Set) (*view.Set, error) { return op(parts[0]) })
}

// compose returns a Dataset that, when opened, opens the inputs in parallel and merges them by calling combine. The
// mode tells the inputs how their rows will be used, such as for copying or packing. An enclosing operation may
// override it with a higher view.ReadMode.
func compose(inputs []Dataset, mode view.ReadMode, combine func([]*view.Set) (*view.Set, error)) Dataset {
	inputs = slices.Clone(inputs)
	frozen := func() Dataset {
		parts := make([]Dataset, len(inputs))
		for i, d := range inputs {
			parts[i] = freeze(d)
		}
		return compose(parts, mode, combine)
	}
	open := func(common openOptions, outerMode view.ReadMode) (*view.Set, error) {
		parts, err := openAll(inputs, common, max(outerMode, mode))
		if err != nil {
			return nil, err
		}
		set, err := combine(parts)
		if err != nil {
			view.CloseAll(parts)
			return nil, err
		}
		return set, nil
	}
	return Dataset{open: open, freeze: frozen}
}

// openAll opens the datasets in parallel, but reports their warnings in slice order. If any dataset fails to open,
// openAll closes the others.
func openAll(sets []Dataset, common openOptions, mode view.ReadMode) ([]*view.Set, error) {
	parts := make([]*view.Set, len(sets))
	err := common.scope.Each(common.Context, len(sets), func(ctx context.Context, scope orderedopen.Scope, i int) (err error) {
		if sets[i].open == nil {
			return errors.New("pipeline: Dataset is not initialized; create it with Files, Own or Stream")
		}
		opts := common
		opts.Context, opts.scope = ctx, scope
		if parts[i], err = sets[i].open(opts, mode); err == nil {
			parts[i].SetOpenScope(scope)
		}
		return err
	})
	if err != nil {
		view.CloseAll(parts)
		return nil, err
	}
	return parts, nil
}

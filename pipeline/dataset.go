package pipeline

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/pipeline/internal/orderedopen"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// Dataset describes samples: [Files], [Own] data or a [Stream], and operations on them. Operations compose, and copy no
// data. Nothing is read until [Dataset.Open], which also reports wrong arguments.
//
// Weighted and Mix draw other samples in each epoch. Call them last: Select, Split and Weighted
// after them see the same draw in every epoch, and so do Pack and Bucket after Weighted.
//
// Select, Split and Weighted depend on the numbers of rows, so their results always read the same
// files: those that the Dataset had at its last Open, or else those of their own first Open. Files
// that are added later are left out with a warning. A changed or removed file is an error.
type Dataset struct {
	// open returns the top of the tree of views. common has the defaults for the options of all tables.
	open   func(common shards.Options, use view.Use) (*view.Set, error)
	frozen func() Dataset // returns a Dataset that always reads the same files; nil if this one serves
}

// Select returns the samples with these numbers, in this order. Keep them ascending for the
// orders "streaming" and "interleaved". The caller must not change rows afterwards.
func (d Dataset) Select(rows []int) Dataset {
	d = freeze(d).refusingStreams("select", "filter rows in the stream's transform, or pass fewer files")
	return d.then(view.Direct, func(s *view.Set) (*view.Set, error) { return s.Select(rows) })
}

// Split returns a random fraction of the samples, and the rest. Both keep their order. If classes
// isn't nil, it has the class of each sample, and each class is split by the fraction.
func (d Dataset) Split(fraction float64, seed uint64, classes []int) (some, rest Dataset) {
	d = freeze(d).refusingStreams("split", splitStreams) // frozen once, for both sides
	side := func(rest bool) Dataset {
		return d.then(view.Direct, func(s *view.Set) (*view.Set, error) { return s.Split(fraction, seed, classes, rest) })
	}
	return side(false), side(true)
}

// SplitShards is like [Dataset.Split], but keeps each shard whole, so reading one part of remote data
// downloads nothing of the other. A shard is what can be fetched alone: see shards.Table.Units.
// The parts come close to the fraction, and Open warns if they miss it by much.
//
// If sizes isn't nil, it replaces the shards. It has the length of each run of consecutive samples
// that must stay whole, such as an episode.
func (d Dataset) SplitShards(fraction float64, seed uint64, sizes []int) (some, rest Dataset) {
	d = freeze(d).refusingStreams("split", splitStreams)
	// Options can change how tiny files are joined into shards. Both sides must use the shards of
	// the first Open, or they could overlap.
	var kept atomic.Pointer[[]int]
	if sizes != nil {
		kept.Store(&sizes)
	}
	side := func(rest bool) Dataset {
		return d.then(view.Direct, func(s *view.Set) (*view.Set, error) {
			if kept.Load() == nil {
				units, err := s.Units()
				if err != nil {
					return nil, err
				}
				kept.CompareAndSwap(nil, &units)
			}
			return s.SplitShards(fraction, seed, *kept.Load(), rest)
		})
	}
	return side(false), side(true)
}

// Weighted draws length samples in each epoch, with replacement, as sampler.Weighted does. A length
// of 0 means as many as d has. The samples of a batch keep the numbers that they have in d.
func (d Dataset) Weighted(weights []float64, length int) Dataset {
	d = freeze(d).refusingStreams("weighted", "mix streams by weight, or drop and repeat rows in the stream's transform")
	return d.then(view.Direct, func(s *view.Set) (*view.Set, error) { return s.Weighted(weights, length) })
}

// Concat returns the samples of several data sets, in the order given. They need the same columns.
// The Sources of a batch give the data set of each row.
func Concat(sets ...Dataset) Dataset { return compose(sets, view.Copied, view.Concat) }

// Mix draws length samples in each epoch from several data sets, by weight, as sampler.Mixture
// does. A length of 0 means as many as they have together. For packed data sets, the weights are
// shares of tokens. The samples of a batch are numbered as in [Concat]. If one set is an endless
// [Stream], a length of 0 makes the mixture endless.
func Mix(sets []Dataset, weights []float64, length int) Dataset {
	return compose(sets, view.Copied, func(parts []*view.Set) (*view.Set, error) { return view.Mix(parts, nil, weights, length) })
}

// Source is a data set in a mixture with names.
type Source struct {
	Name   string
	Data   Dataset
	Weight float64
}

// MixNamed is [Mix] for sources with names. With Config.AllowChanges, a run can then remove sources,
// and add them anywhere. A run that doesn't change reads the same rows as with Mix.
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

// Packing says how to pack documents into rows.
//
// Columns with a value for each token are packed with the tokens. A document or a mixed source may lack one
// if Options.Fill names it, and its tokens then get that value. token_type_ids and mm_token_type_ids get 0
// by default. A stream's transform returns an empty list for such a document, or leaves out the column.
type Packing struct {
	// Length is the number of tokens in a row.
	Length int
	// Column has the tokens. The default is input_ids, tokens, or the only list of integers.
	Column string
	// Strategy is "best_fit" (the default), which splits only documents that are longer than a
	// row, or "concat", which joins all documents and splits them at the end of each row.
	Strategy string
	// Pad is the token that fills the end of a row.
	Pad int
	// LossMask names a column with a number for each token, such as completion_mask. If a token's number is
	// 0, its label becomes -100.
	LossMask string
	// Flatten is for models that take a batch as one sequence. Batches get the column seq_idx
	// (int32), which numbers their documents from 0. Python gives all columns one row.
	Flatten bool
	// Keep names columns that don't have a value for each token: Keep("pixel_values"). A batch has each
	// as a ragged column, with the items of its documents in their order. A document may have none, and
	// a single number is one item. The type and the other axes must be the same in all documents. A
	// stream's transform may leave out the column, so take these from each batch that has items.
	//
	// If Keep names position_ids, that column replaces the positions that count from 0. It has an item
	// for each token. If an item has several numbers, a packed row has the shape [numbers, Length].
	//
	// A document with kept values is never split, so Keep needs the strategy "best_fit".
	Keep KeptColumns
	// TooLong is "drop" to leave out the documents that are longer than a row. By default they are
	// split, or are an error if they have kept values.
	TooLong string
}

// KeptColumns is a list of names for [Packing]. Unlike a slice, it leaves a Packing comparable.
type KeptColumns struct{ text string } // each name follows a zero byte

// Keep returns the KeptColumns with some names.
func Keep(names ...string) (k KeptColumns) {
	for _, name := range names {
		k.text += "\x00" + name
	}
	return k
}

// Names returns the arguments of [Keep].
func (k KeptColumns) Names() []string { return strings.Split(k.text, "\x00")[1:] }

// Pack returns rows of several documents. Batches have the columns input_ids, labels and
// position_ids (int64), and those of the data with a value for each token. The values of
// cu_seq_lens_q and cu_seq_lens_k (int32, ragged) are the offsets of all documents in the batch,
// and each row of max_length_q and max_length_k (int32) has the length of the longest. The
// padding of a row counts as a document. See docs/guides/datasets.md.
func (d Dataset) Pack(p Packing) Dataset {
	packing := view.Packing{Length: p.Length, Column: p.Column, Strategy: p.Strategy, Pad: p.Pad, LossMask: p.LossMask, Flatten: p.Flatten}
	packing.Keep, packing.TooLong = p.Keep.Names(), p.TooLong
	use := view.Packed
	if len(packing.Keep) > 0 {
		use = view.Kept
	}
	return d.then(use, func(s *view.Set) (*view.Set, error) { return s.Pack(packing) })
}

// Bucket returns groups of rows that have similar lengths in a column, and at most this many tokens
// after padding. column has the default of Packing.Column. Config.BatchSize counts these groups.
// A batch has their rows, padded, and the column attention_mask. The limit includes the padding of
// Options.PadMultiple.
func (d Dataset) Bucket(tokens int, column string) Dataset {
	return d.BucketBy(Bucketing{Size: float64(tokens), Column: column})
}

// Bucketing says how to group rows of similar length.
type Bucketing struct {
	// Size is the limit for a bucket's number of rows times the length of its longest row.
	Size float64
	// Column has the length of each row as a number, such as seconds of audio. It needn't be among
	// the columns of the batches. It may also have lists, as for [Dataset.Bucket].
	Column string
	// Lengths has the length of each row, in place of Column. The caller must not change it afterwards.
	Lengths []float64
}

// BucketBy is [Dataset.Bucket] for lengths in any unit. A length that is null, NaN, negative or
// above Size is an error. Batches get an attention_mask only if they have the column input_ids.
// Options.PadMultiple pads the batches, but doesn't round given lengths, whose unit may not be tokens.
func (d Dataset) BucketBy(b Bucketing) Dataset {
	d = d.refusingStreams("bucket", "pack the stream or pad its batches instead")
	return d.then(view.Bucketed, func(s *view.Set) (*view.Set, error) { return s.Bucket(view.Bucketing(b)) })
}

const splitStreams = "divide the files and create a separate stream for each split"

// refusingStreams returns d, except that it fails to open if it has streams. The error names the
// operation that needs counted rows, and what to do instead.
func (d Dataset) refusingStreams(operation, instead string) Dataset {
	return d.then(view.Direct, func(s *view.Set) (*view.Set, error) { return s, s.RefuseStreams(operation, instead) })
}

// freeze returns a Dataset that always reads the same files, so that the numbers of its rows stay.
func freeze(d Dataset) Dataset {
	if d.frozen == nil {
		return d
	}
	return d.frozen()
}

// then is compose for one data set.
func (d Dataset) then(need view.Use, operation func(*view.Set) (*view.Set, error)) Dataset {
	return compose([]Dataset{d}, need, func(parts []*view.Set) (*view.Set, error) { return operation(parts[0]) })
}

// compose returns the result of an operation on some data sets, which it opens in parallel. need is
// how the operation uses their tables. Each table is opened for the highest need of all operations
// above it.
func compose(sets []Dataset, need view.Use, operation func([]*view.Set) (*view.Set, error)) Dataset {
	sets = slices.Clone(sets)
	frozen := func() Dataset {
		parts := make([]Dataset, len(sets))
		for i, d := range sets {
			parts[i] = freeze(d)
		}
		return compose(parts, need, operation)
	}
	open := func(common shards.Options, use view.Use) (*view.Set, error) {
		parts := make([]*view.Set, len(sets))
		err := orderedopen.Each(common.Context, len(sets), func(ctx context.Context, i int) (err error) {
			if sets[i].open == nil {
				return errors.New("pipeline: Dataset is not initialized; create it with Files, Own or Stream")
			}
			opts := common
			opts.Context = ctx
			parts[i], err = sets[i].open(opts, max(use, need))
			return err
		})
		var set *view.Set
		if err == nil {
			set, err = operation(parts)
		}
		if err != nil {
			view.CloseAll(parts)
			return nil, err
		}
		return set, nil
	}
	return Dataset{open, frozen}
}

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

// Dataset describes a set of samples. Create one with [Files], [Own] or [Stream], and derive others with
// operations such as Split and Pack. Operations can be chained, and copy no data. Nothing is read until
// [Dataset.Open], which also reports invalid arguments.
//
// Weighted and Mix draw different samples in each epoch, so call them last. If either is followed by Select, Split or
// Weighted, or Weighted by Pack or Bucket, all epochs use one draw. If that draw omits rows, a pipeline that shuffles
// returns an error when its second epoch starts, unless Select or Config.Select was applied to the draw.
//
// Select, Split and Weighted depend on row numbers, so they freeze the list of files. For example, d.Select(rows)
// reads the files that d found when it was last opened. If d was never opened, the list is fixed when the selection
// is first opened. Files that are added later are ignored with a warning. A changed or removed file is an error.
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
	warnResume func(string)   // Config.WarnResume
	readLimit  view.ReadLimit // limits concurrent reads while Open measures row lengths in custom datasets
}

// Select returns the samples with these numbers, in this order. Keep them ascending for the
// orders "streaming" and "interleaved". The caller must not change rows afterwards.
func (d Dataset) Select(rows []int) Dataset {
	d = freeze(d).rejectStreams("select", "to read only part of a stream, filter rows in the stream's transform, or open fewer files")
	return d.derive(view.Direct, func(s *view.Set) (*view.Set, error) { return s.Select(rows) })
}

// Split returns a random fraction of the samples, and the rest. Both keep their order. If classes
// isn't nil, it has the class of each sample, and each class is split by the fraction.
//
// Open returns an error if a repeated row would be on both sides, so split before you repeat rows.
func (d Dataset) Split(fraction float64, seed uint64, classes []int) (some, rest Dataset) {
	d = freeze(d).rejectStreams("split", splitStreamsAdvice) // frozen once, for both sides
	side := func(isRest bool) Dataset {
		return d.derive(view.Direct, func(s *view.Set) (*view.Set, error) { return s.Split(fraction, seed, classes, isRest) })
	}
	return side(false), side(true)
}

// SplitShards is like [Dataset.Split], but keeps each shard whole, so that reading one split of remote data does
// not download the other. Here, a shard is the smallest unit that can be fetched separately: see
// shards.Table.Units. The fraction is approximate, and Open warns if the result is far off.
//
// To keep other groups whole instead of shards, such as episodes, pass sizes. It lists the length of each group
// of consecutive samples.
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

// Weighted draws length samples in each epoch, with replacement, as sampler.Weighted does. A length
// of 0 means as many as d has. The samples of a batch keep the numbers that they have in d.
func (d Dataset) Weighted(weights []float64, length int) Dataset {
	d = freeze(d).rejectStreams("weighted", "to sample some rows more often than others, "+
		"put them in a separate stream and mix streams by weight")
	return d.derive(view.Direct, func(s *view.Set) (*view.Set, error) { return s.Weighted(weights, length) })
}

// Concat concatenates datasets, which must have the same columns. The Sources field of a batch identifies the
// dataset of each row.
//
// If a JSON or CSV column has only whole numbers in one dataset and fractions in another, set its type to
// "float64" in Options.Types. The same applies to [Mix].
func Concat(sets ...Dataset) Dataset { return compose(sets, view.Copied, view.Concat) }

// Mix draws length samples in each epoch from several datasets, by weight, as sampler.Mixture does. A length of
// 0 means the total length of those with a weight above 0, which is endless if one of them is an endless [Stream].
// For packed datasets, the weights are proportions of tokens. With a packed Stream they count packed rows, and for
// bucketed datasets they count buckets. A share must be 0 or at least 1e-9. The samples of a batch are numbered
// as in [Concat].
func Mix(sets []Dataset, weights []float64, length int) Dataset {
	return compose(sets, view.Copied, func(parts []*view.Set) (*view.Set, error) { return view.Mix(parts, nil, weights, length) })
}

// Source is a named, weighted dataset for [MixNamed].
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

// Packing specifies how to pack documents into rows.
//
// Per-token columns are packed along with the tokens. If some documents or sources do not have such a column,
// set its default value in Options.Fill; token_type_ids and mm_token_type_ids default to 0. To give a document the
// default, a stream's transform should return an empty list or omit the column.
type Packing struct {
	// Length is the number of tokens in a row.
	Length int
	// Column names the token column. The default is input_ids, tokens, or the only column of integer lists.
	Column string
	// Strategy is "best_fit" (the default), which splits only documents that are longer than a
	// row, or "concat", which joins all documents and splits them at the end of each row.
	Strategy string
	// Pad is the token that fills the end of a row.
	Pad int
	// LossMask names a column with a number for each token, such as completion_mask. If a token's number is
	// 0, its label becomes -100, which the loss ignores.
	LossMask string
	// Flatten is for models that treat a batch as one sequence. It adds the column seq_idx (int32), which
	// numbers the documents of a batch from 0. In Python, each column is also reshaped to a single row.
	Flatten bool
	// Keep names columns to include although they do not have one value per token, as in Keep("pixel_values").
	// Each becomes a ragged column that concatenates the items of the documents in order. A document may have no
	// items, and a scalar counts as one item. The type and all dimensions but the first must be the same in all
	// documents. Because a stream's transform may omit the column, rely on its type and shape only in batches
	// where it has items.
	//
	// If Keep names position_ids, that column replaces the positions that count from 0. It has an item
	// for each token. If an item has several numbers, a packed row has the shape [numbers, Length].
	//
	// A document with kept values is never split, so Keep needs the strategy "best_fit".
	Keep KeptColumns
	// TooLong specifies what happens to a document that is longer than a row. By default it is split, or is an error
	// if it has kept values, or if its labels or LossMask exclude some tokens. With "drop", it is left out.
	TooLong string
}

// KeptColumns is a list of column names for Packing.Keep. It is not a slice, so that [Packing] stays comparable.
type KeptColumns struct{ text string } // each name follows a zero byte

// Keep returns a KeptColumns with the given names.
func Keep(names ...string) (k KeptColumns) {
	for _, name := range names {
		k.text += "\x00" + name
	}
	return k
}

// Names returns the arguments of [Keep].
func (k KeptColumns) Names() []string { return strings.Split(k.text, "\x00")[1:] }

// Pack joins documents into rows of a fixed length, to reduce padding. Batches have these columns:
//
//   - input_ids, labels and position_ids (int64), and the dataset's other per-token columns.
//   - cu_seq_lens_q and cu_seq_lens_k (int32, ragged): the offsets of all documents in the batch.
//   - max_length_q and max_length_k (int32): the length of the longest document, repeated in each row.
//
// The padding at the end of a row counts as a document. Tokens whose attention_mask is 0 are left out, and stored
// position_ids or seq_lengths can divide a row into documents. It is an error if packing would ignore the labels, a
// loss mask or the images of a document. See docs/guides/datasets.md.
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

// Bucket groups rows of similar length into buckets, to reduce padding. A bucket has at most the given number of
// tokens after padding, including any padding from Options.PadMultiple. column names the token column, with the
// same default as Packing.Column.
//
// Config.BatchSize then counts buckets. A batch contains their padded rows and an attention_mask column.
// Tokenize without padding, because a generated mask marks every token of a row as real. It is an error if the
// first rows are evidently padded.
func (d Dataset) Bucket(tokens int, column string) Dataset {
	return d.BucketBy(Bucketing{Size: float64(tokens), Column: column})
}

// Bucketing specifies how to group rows of similar length.
type Bucketing struct {
	// Size is the limit for a bucket's number of rows times the length of its longest row.
	Size float64
	// Column names a numeric column with the length of each row, such as seconds of audio. It does not have to
	// be included in the batches. It may also be a list column, as for [Dataset.Bucket].
	Column string
	// Lengths contains the length of each row, in place of Column. The caller must not change it afterwards.
	Lengths []float64
}

// BucketBy is [Dataset.Bucket] for lengths in any unit. A length that is null, NaN, negative or
// above Size is an error. Batches get an attention_mask only if they have the column input_ids.
// Options.PadMultiple still pads the batches. That padding does not count toward Size if the lengths come from a
// numeric column or from Lengths, since their unit may not be tokens.
//
// Open never runs Config.Transform to measure lengths. To bucket text that the transform tokenizes, provide the
// lengths here, and name input_ids in Options.Pad.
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
	err := orderedopen.Each(common.Context, len(sets), func(ctx context.Context, i int) (err error) {
		if sets[i].open == nil {
			return errors.New("pipeline: Dataset is not initialized; create it with Files, Own or Stream")
		}
		opts := common
		opts.Context = ctx
		parts[i], err = sets[i].open(opts, mode)
		return err
	})
	if err != nil {
		view.CloseAll(parts)
		return nil, err
	}
	return parts, nil
}

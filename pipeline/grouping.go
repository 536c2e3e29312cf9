package pipeline

import (
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/engine"
)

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
type KeptColumns engine.KeptColumns

// Keep returns a KeptColumns with the given names.
func Keep(names ...string) (k KeptColumns) { return KeptColumns(engine.Keep(names...)) }

// Names returns the arguments of [Keep].
func (k KeptColumns) Names() []string { return engine.KeptColumns(k).Names() }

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
	return Dataset{d.dataset.Pack(mirror.To[engine.Packing](p))}
}

// Bucket groups rows of similar length into buckets, to reduce padding. A bucket has at most the given number of
// tokens after padding, including any padding from Options.PadMultiple. column names the token column, with the
// same default as Packing.Column.
//
// Config.BatchSize then counts buckets. A batch contains their padded rows and an attention_mask column.
// Tokenize without padding, because a generated mask marks every token of a row as real. It is an error if the
// first rows are evidently padded.
func (d Dataset) Bucket(tokens int, column string) Dataset {
	return Dataset{d.dataset.Bucket(tokens, column)}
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
	return Dataset{d.dataset.BucketBy(engine.Bucketing(b))}
}

package main

import (
	"context"
	"errors"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// This file reads the corpus twice: to count the tokens of each row, and then in buckets of similar length.
// Tokenizing is much cheaper than the model, and repeating it means that only the counts stay in memory.

const (
	// maxBucketTokens limits the tokens in one call of the model, including padding.
	maxBucketTokens = 1024
	// minBuckets makes the buckets of a small corpus smaller. Since the rows are sorted by length, all padding
	// together fills fewer than 5 buckets, which is then less than a tenth of the tokens.
	minBuckets = 50
	// stepBuckets is the number of buckets in a step of all ranks together, and so the maximum number of ranks.
	stepBuckets = 12
)

var errNoText = errors.New("the text is missing or empty")

// textOptions returns the options for reading the column "text".
func textOptions() shards.Options {
	return shards.Options{
		Columns: []string{"text"},
		Nulls:   true,
		Types:   map[string]string{"text": "string"}, // in a CSV file, "NA" and "42" are texts too
	}
}

// tokenize returns the token IDs of each row of b. A missing or empty text has none.
func tokenize(t *tokenizer, b *batch.Batch) ([][]int64, error) {
	rows, err := batch.Scan[struct {
		Text string `json:"text,omitempty"`
	}](b)
	if err != nil {
		return nil, err
	}
	ids := make([][]int64, len(rows))
	for i, row := range rows {
		if row.Text != "" {
			ids[i] = t.encode(row.Text)
		}
	}
	return ids, nil
}

// countTokens returns the number of tokens in each row.
func countTokens(ctx context.Context, corpus string, t *tokenizer, progress func(done, total int)) ([]float64, error) {
	data, err := pipeline.Open(ctx, corpus, pipeline.Config{
		BatchSize: 256,
		Order:     "sequential",
		Options:   textOptions(), // without SkipBad, because skipping a malformed line would renumber the later rows
		Transform: func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
			ids, err := tokenize(t, b)
			if err != nil {
				return nil, err
			}
			return batch.From(b.Step, batch.Ragged("ids", ids))
		},
	})
	if err != nil {
		return nil, err
	}
	defer data.Close()

	lengths := make([]float64, 0, data.Len())
	for b, err := range data.Epoch(ctx, 0, 0) {
		if err != nil {
			return nil, err
		}
		for row := range b.Rows() {
			ids := batch.View[int64](b.Column("ids").Row(row))
			lengths = append(lengths, float64(len(ids)))
		}
		progress(len(lengths), data.Len())
	}
	return lengths, nil
}

// openBuckets returns this rank's batches, with the padded columns input_ids and attention_mask. Each batch contains
// buckets of rows with similar lengths. Rows without a text are listed in Batch.Dropped.
func openBuckets(ctx context.Context, corpus string, t *tokenizer, lengths []float64, group *local.Group) (*pipeline.Pipeline, error) {
	options := textOptions()
	options.Pad = map[string]float64{"input_ids": 0}
	options.SkipBad = math.MaxInt
	options.Skipped = func(error) {} // the output reports these rows
	return pipeline.Files(corpus, shards.Options{}).BucketBy(bucketing(lengths)).Open(ctx, pipeline.Config{
		GlobalBatch: stepBuckets,
		Rank:        group.Rank(),
		World:       group.Size(),
		Order:       "sequential",
		DropBad:     true,
		Options:     options,
		Transform: func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
			return tokenBatch(t, b)
		},
	})
}

// bucketing chooses the token budget of a bucket. It modifies lengths.
func bucketing(lengths []float64) pipeline.Bucketing {
	budget := min(maxBucketTokens, max(1, sum(lengths)/minBuckets))
	for row := range lengths {
		lengths[row] = min(lengths[row], budget) // a longer row gets a bucket to itself
	}
	return pipeline.Bucketing{Size: budget, Lengths: lengths}
}

// tokenBatch converts a batch of texts to unpadded tokens, or reports its rows that have no text.
func tokenBatch(t *tokenizer, b *batch.Batch) (*batch.Batch, error) {
	ids, err := tokenize(t, b)
	if err != nil {
		return nil, err
	}
	var bad []error
	for i := range ids {
		if len(ids[i]) == 0 {
			bad = append(bad, &batch.SampleError{Sample: b.Samples[i], Err: errNoText})
		}
	}
	if len(bad) > 0 {
		return nil, errors.Join(bad...)
	}
	return batch.From(b.Step, batch.Ragged("input_ids", ids))
}

// A bucket is the input for one call of the model.
type bucket struct {
	rows      []int   // row numbers in the corpus
	length    int     // tokens in each row, including padding
	ids, mask []int64 // matrices of len(rows) × length
}

// splitBuckets returns the buckets of b, each padded only to its own longest row.
func splitBuckets(b *batch.Batch) []bucket {
	ids, mask := b.Column("input_ids"), b.Column("attention_mask")
	var buckets []bucket
	for i := range len(b.Groups) - 1 {
		start, end := b.Groups[i], min(b.Groups[i+1], b.Rows())
		if start >= end { // the rows were dropped, or are duplicates that even out the ranks
			continue
		}
		next := bucket{rows: b.Samples[start:end]}
		for row := start; row < end; row++ {
			next.length = max(next.length, int(sum(batch.View[int64](mask.Row(row)))))
		}
		for row := start; row < end; row++ {
			next.ids = append(next.ids, batch.View[int64](ids.Row(row))[:next.length]...)
			next.mask = append(next.mask, batch.View[int64](mask.Row(row))[:next.length]...)
		}
		buckets = append(buckets, next)
	}
	return buckets
}

func sum[T int64 | float64](values []T) (total T) {
	for _, value := range values {
		total += value
	}
	return total
}

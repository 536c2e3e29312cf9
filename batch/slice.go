package batch

import (
	"cmp"
	"context"
	"fmt"
	"iter"
)

// Of is a batch of arbitrary Go values, as produced by [Slice].
type Of[T any] struct {
	Step
	// Items has one value for each entry of Step.Samples. That includes any samples that were added at the end
	// as padding. Items[:Rows()] excludes them.
	Items []T
}

// Slice returns a function that reads steps from a slice, to be used by a loader. Sample i is
// items[i]. Each batch has its own slice, with shallow copies of the items.
func Slice[T any](items []T) func(context.Context, Step) (Of[T], error) {
	return func(_ context.Context, step Step) (Of[T], error) {
		b := Of[T]{Step: step, Items: make([]T, len(step.Samples))}
		for i, sample := range step.Samples {
			if sample < 0 || sample >= len(items) {
				return Of[T]{}, fmt.Errorf("batch: sample %d is out of range for a slice of %d items; "+
					"create the sampling order with the length of the slice", sample, len(items))
			}
			b.Items[i] = items[sample]
		}
		return b, nil
	}
}

// Chunk groups the items of a source into newly allocated slices of the given size, and returns a source of those
// slices for loader.Map. The last slice may be shorter. If the source fails, Chunk yields the items read so far and
// then the error. A size below 1 is an error.
//
// The items must stay valid while later ones are read. A loader's batches do not: the loader reuses their memory,
// because Chunk does not call [Batch.Retain].
func Chunk[T any](source func(context.Context) iter.Seq2[T, error], size int) func(context.Context) iter.Seq2[[]T, error] {
	return func(ctx context.Context) iter.Seq2[[]T, error] {
		return func(yield func([]T, error) bool) {
			if size < 1 {
				yield(nil, fmt.Errorf("batch: invalid chunk size %d: must be at least 1", size))
				return
			}
			var chunk []T
			var failure error
			for item, err := range source(ctx) {
				failure = cmp.Or(err, context.Cause(ctx))
				if failure != nil {
					break
				}
				chunk = append(chunk, item)
				if len(chunk) < size {
					continue
				}
				if !yield(chunk, nil) {
					return
				}
				chunk = nil
			}
			if len(chunk) > 0 && !yield(chunk, nil) {
				return
			}
			if failure != nil {
				yield(nil, failure)
			}
		}
	}
}

package batch

import (
	"cmp"
	"context"
	"fmt"
	"iter"
)

// Of is a batch of the program's own values. [Slice] makes it.
type Of[T any] struct {
	Step
	Items []T // one for each of Step.Samples, so Items[:Rows()] leaves out the padding
}

// Slice returns a function that reads steps from a slice, to be used by a loader. Sample i is
// items[i]. Each batch has its own slice, with shallow copies of the items.
func Slice[T any](items []T) func(context.Context, Step) (Of[T], error) {
	return func(_ context.Context, step Step) (Of[T], error) {
		b := Of[T]{Step: step, Items: make([]T, len(step.Samples))}
		for i, sample := range step.Samples {
			if sample < 0 || sample >= len(items) {
				return Of[T]{}, fmt.Errorf("batch: sample %d is out of range for a slice of %d items; create the sampling order with the length of the slice", sample, len(items))
			}
			b.Items[i] = items[sample]
		}
		return b, nil
	}
}

// Chunk groups the items of a source for loader.Map into new slices of size items. The last slice
// may be shorter. If the source fails, the items before the error come first. A size below 1 is an error.
// Chunk doesn't retain its items, so they can't be the batches of a loader.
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

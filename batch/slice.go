package batch

import (
	"context"
	"fmt"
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

package view

import (
	"cmp"
	"math"

	"github.com/shardfeed/shardfeed/sampler"
)

// Weighted returns a set whose epochs each consist of length samples, drawn from s with replacement. Sample i is
// drawn in proportion to weights[i]. A length of 0 means s.Len().
func (s *Set) Weighted(weights []float64, length int) (*Set, error) {
	if len(weights) != s.Len() {
		return nil, s.errorf("expected one weight per sample, but got %d weights for %d %s", len(weights), s.Len(), s.sampleKind())
	}
	length = cmp.Or(length, s.Len())
	if length < 0 || length > math.MaxInt32 {
		return nil, s.errorf("invalid length %d for weighted sampling: must be between 1 and %d", length, math.MaxInt32)
	}
	order, err := sampler.Weighted(weights, length)
	if err != nil {
		return nil, s.errorf("%w", err)
	}
	// weights[i] must refer to the same row in every epoch. If s is itself weighted or mixed, its rows vary between
	// epochs, so one epoch's rows are frozen. Otherwise base is simply s.
	base := s.Freeze()

	// The result selects all samples of base under the same numbers. Only its sampling order differs.
	sameSample := func(sample int) int { return sample }
	weighted := &Set{
		child:           base,
		childIndex:      sameSample,
		numSamples:      base.numSamples,
		sizes:           base.sizes,
		inheritedFields: base.inheritedFields,
	}
	weighted.weightedOrder = func(Orderer) (sampler.Order, error) { return order, nil } // ignores the user's order
	weighted.epochLength = length
	weighted.positiveWeightSamples = sampler.Distributed{Order: order}.Allowed() // the samples with a weight above 0

	// Record the weights and the length for checkpoints, so that resuming detects a change.
	weighted.addProperty("row weights (%s)", hashNumbers(weights))
	weighted.addProperty("an epoch length of %d", length)

	// Random draws keep neither buckets of similar length nor the rows of a shard together.
	weighted.sortedByLength = false
	weighted.scatteredBy = "calling weighted" // warnings quote this as the cause
	return weighted, nil
}

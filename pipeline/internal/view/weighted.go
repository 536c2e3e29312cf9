package view

import (
	"cmp"
	"math"

	"github.com/shardfeed/shardfeed/sampler"
)

// Weighted returns a set that draws length samples by weight in each epoch.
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
	s = s.fixedFor("weighted")
	// The new set keeps the sample numbers of s. Only its sampling order differs.
	drawn := Set{child: s, pick: func(i int) int { return i }, n: s.n, sizes: s.sizes, traits: s.traits}
	drawn.draw = func(Orderer) (sampler.Order, error) { return order, nil }
	drawn.rowWeights = sampler.Distributed{Order: order}.Allowed()
	drawn.traits = drawn.withFact("row weights (%s)", digest(weights)).withFact("an epoch length of %d", length)
	drawn.length = length
	drawn.sorted = false
	drawn.scattered = "calling weighted"
	return &drawn, nil
}

package view

import (
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file implements selections: sets that map each of their samples to one sample of a child set.
//
// A selection needs a child whose samples are the same in every epoch. A weighted or mixed set draws different ones in
// each epoch, so selecting from it first freezes one epoch's samples: see Set.Freeze.

// Select returns the subset of s at the given indices, in the given order. The caller must not modify rows afterward.
func (s *Set) Select(rows []int) (*Set, error) {
	if len(rows) == 0 {
		return nil, s.errorf("the selection is empty; select at least one of the %d %s", s.Len(), s.sampleKind())
	}
	if i := slices.IndexFunc(rows, func(row int) bool { return row < 0 || row >= s.Len() }); i >= 0 {
		return nil, s.errorf("selected index %d is out of range: the dataset has %d %s", rows[i], s.Len(), s.sampleKind())
	}
	subset := s.SelectUnchecked(rows)
	subset.isExplicitSelection = true
	subset.mayRepeat = !isIncreasing(rows)
	suffix := ""
	if s.selectsWholeDraw(rows) {
		suffix = wholeDrawSuffix
	}
	subset.addProperty("a selection of %d (%s)%s", len(rows), hashNumbers(rows), suffix)
	return subset, nil
}

// isIncreasing reports whether each row is greater than the previous one.
func isIncreasing(rows []int) bool {
	for i := 1; i < len(rows); i++ {
		if rows[i] <= rows[i-1] {
			return false
		}
	}
	return true
}

// SelectUnchecked is like Select, but neither validates rows nor records the selection in checkpoints.
func (s *Set) SelectUnchecked(rows []int) *Set { return selectRows(s, rows) }

// selectRows returns the subset of s at the given indices, without validating them. It is generic so that callers can
// save memory by using int32 indices.
func selectRows[T int | int32](s *Set, rows []T) *Set {
	s = s.Freeze()
	subset := &Set{
		child:           s,
		childIndex:      func(i int) int { return int(rows[i]) },
		numSamples:      len(rows),
		inheritedFields: s.inheritedFields,
	}
	keepsOrder := slices.IsSorted(rows)
	if !keepsOrder {
		// Neighboring samples may now lie in different shards, so the shard boundaries are lost.
		subset.sizes = oneShard(len(rows))
		subset.scatteredBy = "selecting rows in non-ascending order" // messages quote this as the cause
		// If the samples are buckets, they are no longer sorted by length.
		subset.sortedByLength = false
		return subset
	}
	// Derive the new shard sizes from the number of selected rows before each shard boundary.
	subset.sizes = s.sizes.subsetSizes(func(end int) int {
		n, _ := slices.BinarySearch(rows, T(end))
		return n
	})
	return subset
}

// omitRows returns s without the samples in omitted, which must be sorted. s must not be weighted or mixed.
func omitRows[T int | int32](s *Set, omitted []T) *Set {
	subset := &Set{child: s, numSamples: s.Len() - len(omitted), inheritedFields: s.inheritedFields}
	// A sample's row is its number plus the number of omitted rows before it. For example, omitting [1, 2, 5] leaves
	// [0, 3, 4, 6]. Sample 2 follows 2 omitted rows, so it is row 4.
	subset.childIndex = func(sample int) int {
		omittedBefore := sort.Search(len(omitted), func(k int) bool {
			samplesBefore := int(omitted[k]) - k // the rows before omitted[k], without the k omitted ones
			return samplesBefore > sample
		})
		return sample + omittedBefore
	}
	subset.sizes = s.sizes.subsetSizes(func(end int) int {
		omittedBefore, _ := slices.BinarySearch(omitted, T(end))
		return end - omittedBefore
	})
	return subset
}

// Freeze returns a set that has the same samples in every epoch. For a weighted or mixed set, these are the
// samples drawn for epoch 0 with seed 0, without shuffling. Other sets are returned unchanged.
func (s *Set) Freeze() *Set {
	if !s.isWeightedOrMixed() {
		return s
	}
	order, _ := s.weightedOrder(sequentialOrder) // cannot fail: Mix or Weighted has already validated the arguments
	fixed := &Set{
		child:           s,
		childIndex:      order.Epoch(0, 0),
		numSamples:      s.epochLength,
		sizes:           oneShard(s.epochLength),
		isFrozen:        true,
		mayRepeat:       true,
		inheritedFields: s.inheritedFields,
	}
	fixed.scatteredBy = "applying an operation after weighted or mix"
	return fixed
}

// HasUnevenDraw reports whether s contains a frozen epoch of a weighted or mixed set that repeats or omits some of that
// set's samples. The sample numbers of s do not show this.
func (s *Set) HasUnevenDraw() bool {
	isUneven := func(node *Set) bool {
		return node.isFrozen && !IsPermutation(node.childIndex, node.numSamples, node.child.numSamples)
	}
	return len(s.findNodes(isUneven)) > 0
}

// IsPermutation reports whether the first length results of sampleAt contain each number in [0, samples) once.
func IsPermutation(sampleAt func(position int) int, length, samples int) bool {
	if length != samples {
		return false
	}
	isDrawn := make([]bool, samples)
	for position := range length {
		sample := sampleAt(position)
		isInRange := 0 <= sample && sample < samples
		if !isInRange || isDrawn[sample] {
			return false
		}
		isDrawn[sample] = true
	}
	return true
}

// sequentialOrder returns an order that visits the samples of s without shuffling.
func sequentialOrder(s *Set) (sampler.Order, error) { return sampler.Sequential(s.numSamples), nil }

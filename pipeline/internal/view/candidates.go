package view

import (
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file lists the candidates that a Replacer tries for a lost sample, which is one in a missing or corrupt file.
// Resumed runs rely on the order of these lists, so it must not change.

// replacementSalt makes the shuffles of a Replacer independent of those of the sampling order.
const replacementSalt = 0x6c6f73745f726f77

// candidates yields the samples of a set that may replace the given one, in order of preference.
func (r *Replacer) candidates(s *Set, sample, epoch int) iter.Seq[int] {
	pool := r.poolFor(s)
	if pool.weightedSampleAt != nil {
		return r.weightedCandidates(pool, sample, epoch)
	}
	return r.unweightedCandidates(pool, sample, epoch)
}

// candidatePool caches what a Replacer needs to know about a set.
type candidatePool struct {
	numSamples int // the number of samples in the set

	// unitStarts lists the first sample of each non-empty unit, followed by the number of samples. A unit is the
	// data that is downloaded at once, typically a shard.
	unitStarts []int

	// These fields are set only for a weighted or mixed set. They describe one epoch that is drawn by weight.
	weightedSampleAt func(pos int) int
	epochLength      int
}

// poolFor returns the candidatePool of a set, which it computes on first use.
func (r *Replacer) poolFor(s *Set) candidatePool {
	get, _ := r.pools.LoadOrStore(s, sync.OnceValue(func() candidatePool {
		unitStarts := slices.Compact(prefixSums(s.sizes.Units)) // Compact drops the empty units
		pool := candidatePool{numSamples: s.numSamples, unitStarts: unitStarts}
		if s.isWeightedOrMixed() {
			order, _ := s.weightedOrder(sequentialOrder) // cannot fail: Mix or Weighted has already validated the arguments
			pool.weightedSampleAt = order.Epoch(r.Seed^replacementSalt, 0)
			pool.epochLength = order.Len()
		}
		return pool
	}))
	return get.(func() candidatePool)()
}

// weightedCandidates yields the samples of a drawn epoch in shuffled order, so that replacements follow the weights.
// The number of the lost sample determines where in the shuffle to start.
func (r *Replacer) weightedCandidates(pool candidatePool, sample, epoch int) iter.Seq[int] {
	seed := r.Seed ^ replacementSalt
	return func(yield func(int) bool) {
		shuffle := sampler.Shuffled(pool.epochLength).Epoch(seed, epoch)
		for try := range pool.epochLength {
			pos := shuffle((sample + try) % pool.epochLength)
			if !yield(pool.weightedSampleAt(pos)) {
				return
			}
		}
	}
}

// unweightedCandidates first yields as many candidates as there are units. As a fallback for sets with one unit or few
// readable rows, it then yields all samples in shuffled order.
//
// Without r.Everywhere, the first candidates are one per unit, at the offset that the lost sample has in its own unit.
// All samples of a lost unit try the units in the same order, so one other unit normally replaces them all.
// With r.Everywhere, those candidates are mapped to random samples of the whole set.
func (r *Replacer) unweightedCandidates(pool candidatePool, sample, epoch int) iter.Seq[int] {
	seed := r.Seed ^ replacementSalt
	return func(yield func(int) bool) {
		unitCount := len(pool.unitStarts) - 1
		shiftForAttempt := sampler.Shuffled(unitCount).Epoch(seed, epoch)      // a permutation of the distances, in units
		randomSample := sampler.Shuffled(pool.numSamples).Epoch(seed+1, epoch) // a permutation of all samples
		for try := range unitCount {
			candidate := pool.shiftByUnits(sample, shiftForAttempt(try))
			if r.Everywhere { // the run's sampler reads from all units at once, so keeping to one saves no download
				candidate = randomSample(candidate)
			}
			if !yield(candidate) {
				return
			}
		}
		for try := range pool.numSamples {
			if !yield(randomSample((sample + try) % pool.numSamples)) {
				return
			}
		}
	}
}

// shiftByUnits returns the sample at the same offset in a later unit, wrapping around at the end. All samples of a
// unit get distinct results. For example, with units of 100 samples and a shift of 2, 105 and 106 become 305 and 306.
func (p candidatePool) shiftByUnits(sample, shift int) int {
	unitCount := len(p.unitStarts) - 1
	unit := intervalIndex(p.unitStarts, sample)
	offset := sample - p.unitStarts[unit]
	targetUnit := (unit + shift) % unitCount
	return (p.unitStarts[targetUnit] + offset) % p.numSamples // spills into the following units if targetUnit is shorter
}

package view

import (
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file lists the candidates that a Replacer tries for a lost sample, which is one in a missing or corrupt file.
// Resumed runs rely on the order of these lists, so it must not change.

// replacementSalt is mixed into the seed when choosing replacements for unreadable samples, so that the choice is
// independent of the training shuffle.
const replacementSalt = 0x6c6f73745f726f77

// candidates yields the samples of s that may replace an unreadable sample in the given epoch, in order of preference.
func (r *Replacer) candidates(s *Set, sample, epoch int) iter.Seq[int] {
	pool := r.poolFor(s)
	if pool.weightedSampleAt != nil {
		return r.weightedCandidates(pool, sample, epoch)
	}
	return r.unweightedCandidates(pool, sample, epoch)
}

// candidatePool describes the samples from which replacements for unreadable samples are chosen.
type candidatePool struct {
	numSamples int // the number of samples in the set

	// unitStarts lists the first sample of each non-empty unit, followed by the number of samples. A unit is the
	// data that is downloaded at once, typically a shard.
	unitStarts []int

	// These fields are set only for a weighted or mixed set. They describe one epoch that is drawn by weight.
	weightedSampleAt func(pos int) int
	epochLength      int
}

// poolFor returns the pool of replacement samples for the dataset s, computing it on first use.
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

// weightedCandidates yields replacements for an unreadable sample in a weighted dataset. It shuffles one epoch of
// weighted samples, so that the replacements follow the same distribution as the training data.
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

// unweightedCandidates yields replacements for an unreadable sample in an unweighted dataset.
//
// It first tries the same offset in each shard, so that a missing shard is normally replaced by downloading just one
// other. If r.UseAllShards is set, it tries random samples instead. It then falls back to all samples in shuffled
// order, in case there is only one shard or few rows are readable.
func (r *Replacer) unweightedCandidates(pool candidatePool, sample, epoch int) iter.Seq[int] {
	seed := r.Seed ^ replacementSalt
	return func(yield func(int) bool) {
		unitCount := len(pool.unitStarts) - 1
		shiftForAttempt := sampler.Shuffled(unitCount).Epoch(seed, epoch)      // a permutation of the distances, in units
		randomSample := sampler.Shuffled(pool.numSamples).Epoch(seed+1, epoch) // a permutation of all samples
		for try := range unitCount {
			candidate := pool.shiftByUnits(sample, shiftForAttempt(try))
			if r.UseAllShards { // the run's sampler reads from all units at once, so using one unit would save no downloads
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

// shiftByUnits returns the sample at the same offset in a later download unit (typically a shard), wrapping around at
// the end of the dataset. For example, with 100 samples per unit, a shift of 2 maps sample 105 to 305. Distinct samples
// of one unit map to distinct results.
func (p candidatePool) shiftByUnits(sample, shift int) int {
	unitCount := len(p.unitStarts) - 1
	unit := intervalIndex(p.unitStarts, sample)
	offset := sample - p.unitStarts[unit]
	targetUnit := (unit + shift) % unitCount
	return (p.unitStarts[targetUnit] + offset) % p.numSamples // spills into the following units if targetUnit is shorter
}

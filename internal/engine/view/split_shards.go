package view

import (
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file splits a dataset along shard boundaries, so that reading one subset does not download the other. Here, a
// shard is the smallest group of rows that can be fetched separately. Other files call that a unit.

// Units returns the number of samples in each non-empty shard. It returns an error if an operation has scattered the
// samples, so that those of a shard are no longer consecutive.
func (s *Set) Units() ([]int, error) {
	cause := s.scatteredBy // the name of that operation, or ""
	if s.isWeightedOrMixed() {
		cause = "calling weighted or mix"
	}
	if cause != "" {
		return nil, s.errorf("cannot split by shard because %s rearranges the rows across shards; "+
			"split the original dataset first", cause)
	}
	return slices.DeleteFunc(slices.Clone(s.sizes.Units), func(n int) bool { return n == 0 }), nil
}

// SplitShards divides the shards at random into two subsets, of which the first has about the given fraction of the
// samples. It returns the first subset, or the second if wantSecond is true. shardSizes lists the number of samples in
// each shard.
func (s *Set) SplitShards(fraction float64, seed uint64, shardSizes []int, wantSecond bool) (*Set, error) {
	if err := s.checkShardSplit(fraction, shardSizes); err != nil {
		return nil, err
	}
	// Choose the shards of the smaller subset. The larger subset gets all others.
	n := s.Len()
	smallerFraction := min(fraction, 1-fraction)
	target := max(1, int(math.Round(smallerFraction*float64(n))))
	smaller := chooseShards(shardSizes, target, seed)
	if 4*absDiff(smaller.numSamples, target) > target { // off by more than 25%
		s.warn(fmt.Sprintf("%s: the smaller split contains %.3g%% of the %s instead of %.3g%% because the %d shards "+
			"are kept whole; split by row, or create smaller shards with shardfeed convert",
			s.name, 100*float64(smaller.numSamples)/float64(n), s.sampleKind(), 100*smallerFraction, len(shardSizes)))
	}
	firstIsSmaller := fraction <= 0.5
	wantSmaller := firstIsSmaller
	if wantSecond {
		wantSmaller = !firstIsSmaller
	}
	ranges := shardRanges(shardSizes, func(shard int) bool { return smaller.contains[shard] == wantSmaller })
	fixed := s.Freeze() // s itself or, if s is weighted or mixed, the samples of one epoch
	subset := fixed.selectRanges(ranges)
	if err := checkSplit(subset); err != nil {
		return nil, err
	}

	// Record the split for checkpoints, so that resuming detects a change.
	hash := hashNumbers(slices.Concat(ranges.starts, ranges.lengths))
	subset.addProperty("a selection of %d by a split of shards with seed %d (%s)", subset.numSamples, seed, hash)
	return subset, nil
}

// checkShardSplit validates the arguments of SplitShards.
func (s *Set) checkShardSplit(fraction float64, shardSizes []int) error {
	if err := s.checkFraction(fraction); err != nil {
		return err
	}
	if i := slices.IndexFunc(shardSizes, func(n int) bool { return n < 1 || n > s.Len() }); i >= 0 {
		return s.errorf("cannot split by shard: shard %d has invalid size %d: must be between 1 and %d", i, shardSizes[i], s.Len())
	}
	if sum := intmath.Sum(shardSizes); sum != s.Len() {
		return s.errorf("cannot split by shard: the shard sizes add up to %d %s, but the dataset has %d; "+
			"recreate the split from the current dataset", sum, s.sampleKind(), s.Len())
	}
	if len(shardSizes) < 2 {
		return s.errorf("splitting by shard requires at least 2 shards, but the dataset has %d; "+
			"split by row, or create smaller shards with shardfeed convert", len(shardSizes))
	}
	return nil
}

// shardSubset is a subset of a dataset's shards.
type shardSubset struct {
	contains   []bool // indexed by shard
	numSamples int    // total number of samples in the included shards
}

// chooseShards randomly picks one or more shards that together hold about target samples, where target is at most half
// the dataset. A single greedy pass can miss the target badly if there are only a few uneven shards, so it tries
// several shuffles. Changing this algorithm would change users' existing splits.
func chooseShards(shardSizes []int, target int, seed uint64) shardSubset {
	const tries = 32
	shuffler := sampler.Distributed{Order: sampler.Shuffled(len(shardSizes)), Seed: seed}
	var best shardSubset
	for try := range tries {
		// Each epoch number gives a different shuffle. splitEpoch is far beyond the numbers that training uses.
		choice := chooseGreedily(shardSizes, target, shuffler.Epoch(splitEpoch-try, 0))
		if choice.numSamples == 0 { // every shard is too large (2*target samples or more), but one must be chosen
			return chooseSmallest(shardSizes, shuffler.Epoch(splitEpoch, 0))
		}
		if try == 0 || absDiff(choice.numSamples, target) < absDiff(best.numSamples, target) {
			best = choice
		}
		if 20*absDiff(best.numSamples, target) <= target { // within 5%
			break
		}
	}
	return best
}

// chooseGreedily visits the shards in the given order and selects each one that brings the total sample count closer to
// target.
func chooseGreedily(shardSizes []int, target int, order iter.Seq[int]) shardSubset {
	choice := shardSubset{contains: make([]bool, len(shardSizes))}
	for shard := range order {
		withShard := choice.numSamples + shardSizes[shard]
		if absDiff(withShard, target) < absDiff(choice.numSamples, target) {
			choice.contains[shard] = true
			choice.numSamples = withShard
		}
	}
	return choice
}

// chooseSmallest returns a subset that contains only the smallest shard. Ties go to the shard that comes first in
// order.
func chooseSmallest(shardSizes []int, order iter.Seq[int]) shardSubset {
	choice := shardSubset{contains: make([]bool, len(shardSizes)), numSamples: slices.Min(shardSizes)}
	for shard := range order {
		if shardSizes[shard] == choice.numSamples {
			choice.contains[shard] = true
			break
		}
	}
	return choice
}

func absDiff(a, b int) int { return max(a-b, b-a) }

// sampleRanges lists ascending ranges of consecutive samples. For example, starts [10, 50] and lengths [2, 3] stand for
// the samples 10, 11, 50, 51 and 52.
type sampleRanges struct{ starts, lengths []int }

// shardRanges returns the ranges of sample indices covered by the selected shards, merging adjacent ranges.
func shardRanges(shardSizes []int, isSelected func(shard int) bool) (ranges sampleRanges) {
	shardStarts := prefixSums(shardSizes)
	for shard, size := range shardSizes {
		if !isSelected(shard) {
			continue
		}
		if extendsRange := shard > 0 && isSelected(shard-1); extendsRange {
			ranges.lengths[len(ranges.lengths)-1] += size
		} else {
			ranges.starts = append(ranges.starts, shardStarts[shard])
			ranges.lengths = append(ranges.lengths, size)
		}
	}
	return ranges
}

// selectRanges returns the subset of s covered by ranges, without materializing a list of indices.
func (s *Set) selectRanges(ranges sampleRanges) *Set {
	newStarts := prefixSums(ranges.lengths) // the index of each range's first sample in the selection
	// pick maps a sample of the selection to a row of s.
	pick := func(sample int) int {
		i := intervalIndex(newStarts, sample)
		offset := sample - newStarts[i]
		return ranges.starts[i] + offset
	}
	// selectedBefore counts the selected rows before a row of s, from which the new shard sizes follow.
	selectedBefore := func(row int) int {
		i := intervalIndex(ranges.starts, row) // the last range that starts at or before row
		if i < 0 {
			return 0
		}
		return newStarts[i] + min(ranges.lengths[i], row-ranges.starts[i])
	}
	sizes := s.sizes.subsetSizes(selectedBefore)
	return &Set{
		child:           s,
		childIndex:      pick,
		numSamples:      intmath.Sum(ranges.lengths),
		sizes:           sizes,
		inheritedFields: s.inheritedFields,
	}
}

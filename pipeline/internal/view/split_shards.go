package view

import (
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file splits a dataset along shard boundaries, so that reading one side does not download the other. Here, a
// shard is the smallest group of rows that can be fetched separately. Other files call that a unit.

// Units returns the number of samples in each non-empty shard. It fails if an operation has scattered the samples, so
// that those of a shard are no longer consecutive.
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

// SplitShards divides the shards at random into two sides, of which the first has about the given fraction of the
// samples. It returns the first side, or the second if wantSecond is true. shardSizes lists the number of samples in
// each shard.
func (s *Set) SplitShards(fraction float64, seed uint64, shardSizes []int, wantSecond bool) (*Set, error) {
	if err := s.checkShardSplit(fraction, shardSizes); err != nil {
		return nil, err
	}
	// Choose the shards of the smaller side. The larger side gets all others.
	n := s.Len()
	smallerFraction := min(fraction, 1-fraction)
	target := max(1, int(math.Round(smallerFraction*float64(n))))
	smaller := chooseShards(shardSizes, target, seed)
	if 4*distance(smaller.samples, target) > target { // off by more than 25%
		s.warn(fmt.Sprintf("%s: the smaller split contains %.3g%% of the %s instead of %.3g%% because the %d shards "+
			"are kept whole; split by row, or create smaller shards with shardfeed convert",
			s.name, 100*float64(smaller.samples)/float64(n), s.sampleKind(), 100*smallerFraction, len(shardSizes)))
	}
	firstIsSmaller := fraction <= 0.5
	wantSmaller := firstIsSmaller
	if wantSecond {
		wantSmaller = !firstIsSmaller
	}
	runs := runsOfShards(shardSizes, func(shard int) bool { return smaller.contains[shard] == wantSmaller })
	fixed := s.freezeDrawFor("split") // s itself or, if s is weighted or mixed, the samples of one epoch
	side := fixed.pickRuns(runs)

	// Record the split for saved cursors, so that resuming detects a change.
	hash := digest(slices.Concat(runs.starts, runs.lengths))
	side.addFact("a selection of %d by a split of shards with seed %d (%s)", side.n, seed, hash)
	return side, nil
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

// shardChoice is a subset of the shards.
type shardChoice struct {
	contains []bool // by shard
	samples  int    // the total size of the chosen shards
}

// chooseShards chooses one or more shards that together contain about target samples, which is at most half of all
// samples. Do not change the algorithm, because that would change users' existing splits.
//
// With a few uneven shards, one greedy pass can miss the target by much, so it tries other shuffles until one is close.
func chooseShards(shardSizes []int, target int, seed uint64) shardChoice {
	const tries = 32
	shuffler := sampler.Distributed{Order: sampler.Shuffled(len(shardSizes)), Seed: seed}
	var best shardChoice
	for try := range tries {
		// Each epoch number gives a different shuffle. splitEpoch is far beyond the numbers that training uses.
		choice := chooseGreedily(shardSizes, target, shuffler.Epoch(splitEpoch-try, 0))
		if choice.samples == 0 { // every shard is too large (2*target samples or more), but one must be chosen
			return chooseSmallest(shardSizes, shuffler.Epoch(splitEpoch, 0))
		}
		if try == 0 || distance(choice.samples, target) < distance(best.samples, target) {
			best = choice
		}
		if 20*distance(best.samples, target) <= target { // within 5%
			break
		}
	}
	return best
}

// chooseGreedily goes through the shards in the given order, and takes each one that brings the total closer to target.
func chooseGreedily(shardSizes []int, target int, order iter.Seq[int]) shardChoice {
	choice := shardChoice{contains: make([]bool, len(shardSizes))}
	for shard := range order {
		withShard := choice.samples + shardSizes[shard]
		if distance(withShard, target) < distance(choice.samples, target) {
			choice.contains[shard] = true
			choice.samples = withShard
		}
	}
	return choice
}

// chooseSmallest chooses the smallest shard. Among equally small ones, it takes the first in the given order.
func chooseSmallest(shardSizes []int, order iter.Seq[int]) shardChoice {
	choice := shardChoice{contains: make([]bool, len(shardSizes)), samples: slices.Min(shardSizes)}
	for shard := range order {
		if shardSizes[shard] == choice.samples {
			choice.contains[shard] = true
			break
		}
	}
	return choice
}

func distance(a, b int) int { return max(a-b, b-a) }

// sampleRuns lists ascending runs of consecutive samples. For example, starts [10, 50] and lengths [2, 3] stand for the
// samples 10, 11, 50, 51 and 52.
type sampleRuns struct{ starts, lengths []int }

// runsOfShards returns the samples of the selected shards. Adjacent shards form one run.
func runsOfShards(shardSizes []int, isSelected func(shard int) bool) (runs sampleRuns) {
	shardStarts := prefixSums(shardSizes)
	for shard, size := range shardSizes {
		if !isSelected(shard) {
			continue
		}
		if extendsRun := shard > 0 && isSelected(shard-1); extendsRun {
			runs.lengths[len(runs.lengths)-1] += size
		} else {
			runs.starts = append(runs.starts, shardStarts[shard])
			runs.lengths = append(runs.lengths, size)
		}
	}
	return runs
}

// pickRuns returns a selection of the samples in runs. It stores only the runs, rather than a list of rows.
func (s *Set) pickRuns(runs sampleRuns) *Set {
	newStarts := prefixSums(runs.lengths) // the number that each run's first sample has in the selection
	// pick maps a sample of the selection to a row of s.
	pick := func(sample int) int {
		run := intervalIndex(newStarts, sample)
		offsetInRun := sample - newStarts[run]
		return runs.starts[run] + offsetInRun
	}
	// selectedBefore counts the selected rows before a row of s, from which the new shard sizes follow.
	selectedBefore := func(row int) int {
		run := intervalIndex(runs.starts, row) // the last run that starts at or before row
		if run < 0 {
			return 0
		}
		return newStarts[run] + min(runs.lengths[run], row-runs.starts[run])
	}
	sizes := s.sizes.afterSelection(selectedBefore)
	return &Set{child: s, pick: pick, n: intmath.Sum(runs.lengths), sizes: sizes, properties: s.properties}
}

package view

import (
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file splits a dataset along shard boundaries, so that reading one side does not download the other. In
// this file, "shard" and "unit" both mean the smallest group of rows that can be fetched separately.

// Units returns the number of samples in each non-empty shard.
func (s *Set) Units() ([]int, error) {
	cause := s.scatteredBy
	if s.isWeightedOrMixed() {
		cause = "calling weighted or mix"
	}
	if cause != "" {
		return nil, s.errorf("cannot split by shard because %s does not preserve shard boundaries; split the dataset first", cause)
	}
	return slices.DeleteFunc(slices.Clone(s.sizes.Units), func(n int) bool { return n == 0 }), nil
}

// SplitShards returns random shards that contain about the given fraction of the samples, or the remaining
// shards if rest is true. units lists the number of samples in each shard.
func (s *Set) SplitShards(fraction float64, seed uint64, units []int, rest bool) (*Set, error) {
	n := s.Len()
	if err := s.checkShardSplit(fraction, units); err != nil {
		return nil, err
	}
	share := min(fraction, 1-fraction)
	want := max(1, int(math.Round(share*float64(n))))
	inSmallerSide, got := holdOut(units, want, seed)
	if 4*distance(got, want) > want { // off by more than 25%
		s.warn(fmt.Sprintf("%s: the smaller split contains %.3g%% of the %s instead of %.3g%% because the %d shards "+
			"are kept whole; split by row, or create smaller shards with shardfeed convert",
			s.name, 100*float64(got)/float64(n), s.sampleKind(), 100*share, len(units)))
	}
	// Collect the shards of the requested side, and merge adjacent ones into runs.
	wantsSmallerSide := fraction <= 0.5
	if rest {
		wantsSmallerSide = !wantsSmallerSide
	}
	var firsts, counts []int // the start and length of each run of consecutive samples on the requested side
	for i, first := range starts(units)[:len(units)] {
		if inSmallerSide[i] != wantsSmallerSide {
			continue
		}
		if startsRun := i == 0 || inSmallerSide[i-1] != inSmallerSide[i]; startsRun {
			firsts = append(firsts, first)
			counts = append(counts, 0)
		}
		counts[len(counts)-1] += units[i]
	}
	subset := s.freezeDrawFor("split").pickRuns(firsts, counts)
	subset.traits = subset.withFact("a selection of %d by a split of shards with seed %d (%s)", subset.n, seed, digest(slices.Concat(firsts, counts)))
	return subset, nil
}

// checkShardSplit validates the arguments of SplitShards.
func (s *Set) checkShardSplit(fraction float64, units []int) error {
	if err := s.checkFraction(fraction); err != nil {
		return err
	}
	if i := slices.IndexFunc(units, func(n int) bool { return n < 1 || n > s.Len() }); i >= 0 {
		return s.errorf("cannot split by shard: shard %d has invalid size %d: must be between 1 and %d", i, units[i], s.Len())
	}
	if sum := sumOf(units); sum != s.Len() {
		return s.errorf("cannot split by shard: the shard sizes add up to %d %s, but the dataset has %d; "+
			"recreate the split from the current dataset", sum, s.sampleKind(), s.Len())
	}
	if len(units) < 2 {
		return s.errorf("splitting by shard requires at least 2 shards, but the dataset has %d; "+
			"split by row, or create smaller shards with shardfeed convert", len(units))
	}
	return nil
}

// holdOut chooses one or more units that together contain about want samples, and returns their actual total.
// want is at most half of the samples. Do not change the algorithm, because that would change users' existing
// splits.
//
// It goes through the shuffled units, and takes each that brings the sum closer. With a few uneven
// units, that can miss by much, so it tries other shuffles until one is close.
func holdOut(units []int, want int, seed uint64) (best []bool, got int) {
	const tries = 32
	for try := range tries {
		held, sum := make([]bool, len(units)), 0
		shuffled := sampler.Distributed{Order: sampler.Shuffled(len(units)), Seed: seed}
		for i := range shuffled.Epoch(math.MaxInt32-try, 0) { // epoch numbers that training never uses
			if distance(sum+units[i], want) < distance(sum, want) {
				held[i], sum = true, sum+units[i]
			}
		}
		if sum == 0 { // every unit has at least 2*want samples, so none brought the sum closer
			return smallest(units, shuffled), slices.Min(units)
		}
		if best == nil || distance(sum, want) < distance(got, want) {
			best, got = held, sum
		}
		if 20*distance(got, want) <= want { // within 5%
			break
		}
	}
	return best, got
}

// smallest marks a random one among the smallest units.
func smallest(units []int, shuffled sampler.Distributed) []bool {
	held := make([]bool, len(units))
	least := slices.Min(units)
	for i := range shuffled.Epoch(math.MaxInt32, 0) {
		if units[i] == least {
			held[i] = true
			break
		}
	}
	return held
}

func distance(a, b int) int { return max(a-b, b-a) }

// pickRuns selects ascending runs of samples, without storing a list of rows. For example, firsts [10, 50] and
// counts [2, 3] select the samples 10, 11, 50, 51 and 52.
func (s *Set) pickRuns(firsts, counts []int) *Set {
	before := starts(counts) // the number of selected samples before each run
	pick := func(sample int) int {
		run := intervalIndex(before, sample)
		return firsts[run] + sample - before[run]
	}
	// pickedBelow counts the selected samples of s before end, from which the new shard sizes follow.
	pickedBelow := func(end int) int {
		run := intervalIndex(firsts, end)
		if run < 0 {
			return 0
		}
		return before[run] + min(counts[run], end-firsts[run])
	}
	return &Set{child: s, pick: pick, n: before[len(counts)], sizes: s.sizes.picked(pickedBelow), traits: s.traits}
}

// warnOfDownloads warns if one side of a split by rows downloads more than five times the data that it uses,
// from at least two shards. It ignores small datasets that fit in the cache.
func (s *Set) warnOfDownloads(side *Set) {
	if _, err := s.Units(); err != nil {
		return // splitting by shard is impossible, so there is nothing to advise
	}
	downloadedRows, downloadedShards := 0, 0
	for i, n := range side.sizes.Units {
		if n > 0 {
			downloadedRows += s.sizes.Units[i]
			downloadedShards++
		}
	}
	if downloadedRows <= 5*side.n || downloadedShards < 2 {
		return
	}
	var remoteBytes int64
	for _, t := range s.Tables() {
		if t.Remote() {
			remoteBytes += t.Bytes()
		}
	}
	if remoteBytes == 0 {
		return
	}
	smallDatasetBytes := int64(256 << 20)
	if limit, _ := cachedir.Limit(s.tables()[0].opts.CacheSize); limit > 0 { // Open has checked it
		smallDatasetBytes = min(smallDatasetBytes, limit)
	}
	if remoteBytes > smallDatasetBytes {
		sampleShare := float64(100*side.n) / float64(s.n)
		downloadShare := float64(100*downloadedRows) / float64(s.n)
		s.warn(fmt.Sprintf(`%s: the smaller split contains %.2g%% of the %s, `+
			`but reading it downloads %.0f%% of the dataset (total size: about %s); `+
			`hold out whole shards with by="shard" (SplitShards in Go)`,
			s.name, sampleShare, s.sampleKind(), downloadShare, disk.FormatSize(remoteBytes)))
	}
}

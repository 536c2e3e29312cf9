package view

import (
	"iter"
	"math"
	"math/bits"

	"github.com/shardfeed/shardfeed/sampler"
)

// Split divides the samples at random into two subsets, of which the first has the given fraction. It returns the first
// subset, or the second if wantSecond is true. If classes is not nil, it contains the class of each sample, and the
// split is stratified.
func (s *Set) Split(fraction float64, seed uint64, classes []int, wantSecond bool) (*Set, error) {
	if err := s.checkFraction(fraction); err != nil {
		return nil, err
	}
	n := s.Len()
	firstSize := int(math.Round(fraction * float64(n)))
	if firstSize == 0 || firstSize == n {
		return nil, s.errorf("split fraction %v produces an empty split for a dataset of %d %s; use a different fraction",
			fraction, n, s.sampleKind())
	}
	if classes != nil && len(classes) != n {
		return nil, s.errorf("a stratified split requires one class label per sample, but got %d labels for %d %s",
			len(classes), n, s.sampleKind())
	}
	split := rowSplit{
		shuffle:    sampler.Shuffled(n).Epoch(seed, splitEpoch),
		firstSize:  firstSize,
		classes:    classes,
		wantSecond: wantSecond,
	}
	var subset *Set
	var hash string
	if n <= math.MaxInt32 { // smaller row numbers save memory
		subset, hash = applySplit[int32](s, split)
	} else {
		subset, hash = applySplit[int](s, split)
	}
	if err := checkSplit(subset); err != nil {
		return nil, err
	}
	s.warnIfSplitWastesDownloads(subset)
	subset.addProperty("a selection of %d by a split with seed %d (%s)", subset.numSamples, seed, hash)
	return subset, nil
}

// splitEpoch is an epoch number that training never uses, so that its shuffle is independent of the training order.
const splitEpoch = math.MaxInt32

func (s *Set) checkFraction(fraction float64) error {
	if fraction > 0 && fraction < 1 {
		return nil
	}
	return s.errorf("invalid split fraction %v: must be greater than 0 and less than 1", fraction)
}

// rowSplit describes a random split of a dataset into two subsets, such as training and validation sets.
type rowSplit struct {
	shuffle    func(position int) int // random permutation of the sample indices
	firstSize  int                    // number of samples in the first subset
	classes    []int                  // class labels for a stratified split, or nil
	wantSecond bool                   // whether to return the second subset instead of the first
}

// applySplit splits s in two and returns the subset requested by split, along with a hash of its indices. T is the
// integer type used to store the indices.
func applySplit[T int | int32](s *Set, split rowSplit) (subset *Set, hash string) {
	if split.classes != nil {
		rows := stratifiedSubset[T](s, split)
		return selectRows(s, rows), hashNumbers(rows)
	}
	// To save memory, store only the smaller subset, and represent the larger subset as its complement.
	n := s.Len()
	var smaller []T
	var wantSmaller bool
	if split.firstSize <= n/2 {
		smaller = sortedSamples[T](split.shuffle, 0, split.firstSize, n)
		wantSmaller = !split.wantSecond
	} else {
		smaller = sortedSamples[T](split.shuffle, split.firstSize, n, n)
		wantSmaller = split.wantSecond
	}
	if wantSmaller {
		return selectRows(s, smaller), hashNumbers(smaller)
	}
	return omitRows(s.Freeze(), smaller), hashNumberSeq(complement(smaller, n))
}

// sortedSamples returns shuffle(i) for each i in [begin, end), in ascending order. shuffle must be a permutation of
// [0, n), which allows the values to be sorted with a bitset.
func sortedSamples[T int | int32](shuffle func(int) int, begin, end, n int) []T {
	words := make([]uint64, n/64+1) // sample i is bit i%64 of word i/64
	for position := begin; position < end; position++ {
		sample := shuffle(position)
		words[sample/64] |= 1 << (sample % 64)
	}
	samples := make([]T, 0, end-begin)
	for i, word := range words {
		for word != 0 {
			lowestBit := bits.TrailingZeros64(word)
			samples = append(samples, T(64*i+lowestBit))
			word &= word - 1 // clear that bit
		}
	}
	return samples
}

// complement yields the numbers from 0 to n-1 that are not in omitted, which must be ascending.
func complement[T int | int32](omitted []T, n int) iter.Seq[int] {
	return func(yield func(int) bool) {
		upcoming := omitted
		for sample := range n {
			if len(upcoming) > 0 && int(upcoming[0]) == sample {
				upcoming = upcoming[1:]
				continue
			}
			if !yield(sample) {
				return
			}
		}
	}
}

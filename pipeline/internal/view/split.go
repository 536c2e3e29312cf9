package view

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"

	"github.com/shardfeed/shardfeed/sampler"
)

// Split divides the samples at random into two sides, of which the first has the given fraction. It returns the
// first side, or the second if rest is true. If classes is not nil, it contains the class of each sample, and
// the split is stratified.
func (s *Set) Split(fraction float64, seed uint64, classes []int, rest bool) (*Set, error) {
	n := s.Len()
	firstSize := int(math.Round(fraction * float64(n)))
	switch err := s.checkFraction(fraction); {
	case err != nil:
		return nil, err
	case firstSize == 0 || firstSize == n:
		return nil, s.errorf("split fraction %v produces an empty split for a dataset of %d %s; use a different fraction",
			fraction, n, s.sampleKind())
	case classes != nil && len(classes) != n:
		return nil, s.errorf("a stratified split requires one class label per sample, but got %d labels for %d %s",
			len(classes), n, s.sampleKind())
	}
	split := splitRows[int]
	if n <= math.MaxInt32 { // to save memory
		split = splitRows[int32]
	}
	shuffle := sampler.Shuffled(n).Epoch(seed, math.MaxInt32) // an epoch number that training never uses
	subset, hash := split(s, shuffle, firstSize, classes, rest)
	s.warnOfDownloads(subset)
	subset.traits = subset.withFact("a selection of %d by a split with seed %d (%s)", subset.n, seed, hash)
	return subset, nil
}

// splitRows returns one side of a split, and a hash of its samples. Without classes, the first side consists of
// the first firstSize samples of shuffle. To save memory, only the smaller side is stored, and the
// larger side is represented as its complement.
func splitRows[T int | int32](s *Set, shuffle func(int) int, firstSize int, classes []int, rest bool) (*Set, string) {
	if classes != nil {
		rows := stratified[T](s, shuffle, firstSize, classes, rest)
		return pickRows(s.freezeDrawFor("split"), rows), digest(rows)
	}
	n := s.Len()
	var smaller []T
	var wantsSmaller bool
	if firstSize <= n/2 {
		smaller = ascending[T](shuffle, 0, firstSize, n)
		wantsSmaller = !rest
	} else {
		smaller = ascending[T](shuffle, firstSize, n, n)
		wantsSmaller = rest
	}
	if wantsSmaller {
		return pickRows(s.freezeDrawFor("split"), smaller), digest(smaller)
	}
	// larger yields the samples that are not in smaller, so that they can be hashed without being stored.
	larger := func(yield func(int) bool) {
		for sample, omitted := 0, smaller; sample < n; sample++ {
			if len(omitted) > 0 && int(omitted[0]) == sample {
				omitted = omitted[1:]
			} else if !yield(sample) {
				return
			}
		}
	}
	return omitRows(s.freezeDrawFor("split"), smaller), digestOf(larger)
}

// ascending returns the samples at positions begin to end-1 of a shuffle of n samples. It sorts them with a
// bitset.
func ascending[T int | int32](shuffle func(int) int, begin, end, n int) []T {
	words := make([]uint64, n/64+1)
	for position := begin; position < end; position++ {
		sample := shuffle(position)
		words[sample/64] |= 1 << (sample % 64)
	}
	rows := make([]T, 0, end-begin)
	for i, word := range words {
		// Visit the set bits from lowest to highest, and clear each in turn.
		for ; word != 0; word &= word - 1 {
			rows = append(rows, T(64*i+bits.TrailingZeros64(word)))
		}
	}
	return rows
}

// stratified returns one side of a stratified split. It walks through the shuffle, and assigns each sample to
// the first side until the quota of its class is filled.
func stratified[T int | int32](s *Set, shuffle func(int) int, firstSize int, classes []int, rest bool) (rows []T) {
	inFirstSide := make([]bool, len(classes))
	quota := quotas(classes, firstSize)
	for position, missing := 0, firstSize; missing > 0; position++ {
		if sample := shuffle(position); quota[classes[sample]] > 0 {
			quota[classes[sample]]--
			inFirstSide[sample] = true
			missing--
		}
	}
	s.warnOfMissingClasses(classes, inFirstSide, rest)
	for sample := range inFirstSide {
		if isRequested := inFirstSide[sample] != rest; isRequested {
			rows = append(rows, T(sample))
		}
	}
	return rows
}

func (s *Set) checkFraction(fraction float64) error {
	if fraction > 0 && fraction < 1 {
		return nil
	}
	return s.errorf("invalid split fraction %v: must be greater than 0 and less than 1", fraction)
}

// warnOfMissingClasses warns if the rows of one side of a split lack some classes.
func (s *Set) warnOfMissingClasses(classes []int, inFirstSide []bool, rest bool) {
	present, lost := map[int]bool{}, map[int]bool{}
	for row, class := range classes {
		if isRequested := inFirstSide[row] != rest; isRequested {
			present[class] = true
		}
	}
	example := 0 // ends up as the first row of a missing class
	for row, class := range slices.Backward(classes) {
		if !present[class] {
			lost[class] = true
			example = row
		}
	}
	side := "first"
	if rest {
		side = "second"
	}
	if len(lost) > 0 {
		s.warn(fmt.Sprintf("%s: the %s part of the stratified split is missing %d of the %d classes, such as the class "+
			"of row %d; make that part larger, merge rare classes, or split without stratifying",
			s.name, side, len(lost), len(lost)+len(present), example))
	}
}

// quotas divides firstSize among the classes by their sizes. The largest remainders are rounded up. For example, 3
// samples from classes of sizes 6 and 4 are 1.8 and 1.2, which become 2 and 1.
func quotas(classes []int, firstSize int) map[int]int {
	sizes := map[int]int{}
	quota := map[int]int{}
	n := len(classes)
	left := firstSize
	for _, class := range classes {
		sizes[class]++
	}
	for class, size := range sizes {
		quota[class] = size * firstSize / n
		left -= quota[class]
	}
	remainder := func(class int) int { return sizes[class] * firstSize % n }
	byRemainder := slices.SortedFunc(maps.Keys(sizes), func(a, b int) int {
		return cmp.Or(remainder(b)-remainder(a), cmp.Compare(a, b))
	})
	for _, class := range byRemainder[:min(left, len(byRemainder))] {
		quota[class]++
	}
	return quota
}

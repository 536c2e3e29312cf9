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
	want := int(math.Round(fraction * float64(n)))
	switch err := s.checkFraction(fraction); {
	case err != nil:
		return nil, err
	case want == 0 || want == n:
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
	subset, hash := split(s, shuffle, want, classes, rest)
	s.warnOfDownloads(subset)
	subset.traits = subset.withFact("a selection of %d by a split with seed %d (%s)", subset.n, seed, hash)
	return subset, nil
}

// splitRows returns one side of a split, and a hash of its samples. Without classes, the first side consists of
// the samples at positions 0 to want-1 of shuffle. To save memory, only the smaller side is stored, and the
// larger side is represented as its complement.
func splitRows[T int | int32](s *Set, shuffle func(int) int, want int, classes []int, rest bool) (*Set, string) {
	var rows []T
	n := s.Len()
	switch {
	case classes != nil:
		rows = stratified[T](s, shuffle, want, classes, rest)
	case want <= n/2:
		rows = ascending[T](shuffle, 0, want, n)
	default:
		rows = ascending[T](shuffle, want, n, n)
	}
	restIsSmaller := want > n/2
	if classes != nil || rest == restIsSmaller { // rows is the requested side
		return pickRows(s.fixedFor("split"), rows), digest(rows)
	}
	// others yields the samples that are not in rows.
	others := func(yield func(int) bool) {
		for sample, left := 0, rows; sample < n; sample++ {
			if len(left) > 0 && int(left[0]) == sample {
				left = left[1:]
			} else if !yield(sample) {
				return
			}
		}
	}
	return omitRows(s.fixedFor("split"), rows), digestOf(others)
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
		for ; word != 0; word &= word - 1 {
			rows = append(rows, T(64*i+bits.TrailingZeros64(word)))
		}
	}
	return rows
}

// stratified returns one side of a stratified split. It walks through the shuffle, and assigns each sample to
// the first side until the quota of its class is filled.
func stratified[T int | int32](s *Set, shuffle func(int) int, want int, classes []int, rest bool) (rows []T) {
	chosen := make([]bool, len(classes))
	quota := quotas(classes, want)
	for position := 0; want > 0; position++ {
		if sample := shuffle(position); quota[classes[sample]] > 0 {
			quota[classes[sample]]--
			chosen[sample] = true
			want--
		}
	}
	s.warnOfMissingClasses(classes, chosen, rest)
	for sample := range chosen {
		if chosen[sample] != rest {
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
func (s *Set) warnOfMissingClasses(classes []int, chosen []bool, rest bool) {
	present, lost := map[int]bool{}, map[int]bool{}
	for row, class := range classes {
		if chosen[row] != rest {
			present[class] = true
		}
	}
	example := 0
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

// quotas divides want among the classes by their sizes. The largest remainders are rounded up.
func quotas(classes []int, want int) map[int]int {
	sizes := map[int]int{}
	quota := map[int]int{}
	n := len(classes)
	left := want
	for _, class := range classes {
		sizes[class]++
	}
	for class, size := range sizes {
		quota[class] = size * want / n
		left -= quota[class]
	}
	remainder := func(class int) int { return sizes[class] * want % n }
	byRemainder := slices.SortedFunc(maps.Keys(sizes), func(a, b int) int {
		return cmp.Or(remainder(b)-remainder(a), cmp.Compare(a, b))
	})
	for _, class := range byRemainder[:min(left, len(byRemainder))] {
		quota[class]++
	}
	return quota
}

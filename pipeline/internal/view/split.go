package view

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/sampler"
)

// Split returns a random fraction of the samples, or else the rest. If classes isn't nil, it has
// the class of each sample, and each class is split alike.
func (s *Set) Split(fraction float64, seed uint64, classes []int, rest bool) (*Set, error) {
	n := s.Len()
	want := int(math.Round(fraction * float64(n)))
	switch err := s.checkFraction(fraction); {
	case err != nil:
		return nil, err
	case want == 0 || want == n:
		return nil, s.errorf("the fraction %v of %d %s leaves one side of the split empty: use another", fraction, n, s.sampleKind())
	case classes != nil && len(classes) != n:
		return nil, s.errorf("the split is stratified by %d values, and there are %d %s: give one for each", len(classes), n, s.sampleKind())
	}
	chosen, quota, left := make([]bool, n), quotas(classes, want), want
	for sample := range (sampler.Distributed{Order: sampler.Shuffled(n), Seed: seed}).Epoch(math.MaxInt32, 0) { // unlike any epoch of training
		if classes != nil {
			if quota[classes[sample]]--; quota[classes[sample]] < 0 {
				continue
			}
		}
		if chosen[sample], left = true, left-1; left == 0 {
			break
		}
	}
	if rest {
		want = n - want
	}
	s.warnOfLostClasses(classes, chosen, rest)
	pickSide := pickChosen[int]
	if n <= math.MaxInt32 { // to save memory
		pickSide = pickChosen[int32]
	}
	some, hash := pickSide(s.fixedFor("split"), chosen, !rest, want)
	s.warnOfDownloads(some)
	some.traits = some.withFact("a selection of %d by a split with seed %d (%s)", want, seed, hash)
	return some, nil
}

// pickChosen returns the n samples whose entry in chosen equals side, and their digest.
func pickChosen[T int | int32](s *Set, chosen []bool, side bool, n int) (*Set, string) {
	rows := make([]T, 0, n)
	for sample := range chosen {
		if chosen[sample] == side {
			rows = append(rows, T(sample))
		}
	}
	return pickRows(s, rows), digest(rows)
}

func (s *Set) checkFraction(fraction float64) error {
	if fraction > 0 && fraction < 1 {
		return nil
	}
	return s.errorf("the fraction of the split is %v: use a number between 0 and 1", fraction)
}

// warnOfLostClasses warns if the rows of one side of a split lack some classes.
func (s *Set) warnOfLostClasses(classes []int, chosen []bool, rest bool) {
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
		s.warn(fmt.Sprintf("%s: the %s part of the stratified split has no row of %d of the %d classes, such as the class of row %d, and other seeds lack the same: make that part larger, join rare classes, or split without stratifying", s.name, side, len(lost), len(lost)+len(present), example))
	}
}

// quotas divides want among the classes by their sizes. The largest remainders are rounded up.
func quotas(classes []int, want int) map[int]int {
	sizes, quota, n, left := map[int]int{}, map[int]int{}, len(classes), want
	for _, class := range classes {
		sizes[class]++
	}
	for class, size := range sizes {
		quota[class] = size * want / n
		left -= quota[class]
	}
	byRemainder := slices.SortedFunc(maps.Keys(sizes), func(a, b int) int { return cmp.Or(sizes[b]*want%n-sizes[a]*want%n, cmp.Compare(a, b)) })
	for _, class := range byRemainder[:min(left, len(byRemainder))] {
		quota[class]++
	}
	return quota
}

package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// This file implements stratified splits, in which each class has about the same share of both sides.

// stratifiedSide returns the samples on the requested side of a stratified split, in ascending order.
func stratifiedSide[T int | int32](s *Set, split rowSplit) (samples []T) {
	inFirstSide := fillFirstSide(split)
	isRequested := func(sample int) bool {
		if split.wantSecond {
			return !inFirstSide[sample]
		}
		return inFirstSide[sample]
	}
	s.warnOfMissingClasses(split, isRequested)
	for sample := range inFirstSide {
		if isRequested(sample) {
			samples = append(samples, T(sample))
		}
	}
	return samples
}

// fillFirstSide walks through the shuffle, and assigns each sample to the first side until the quota of its class is
// filled. The result is indexed by sample.
func fillFirstSide(split rowSplit) (inFirstSide []bool) {
	inFirstSide = make([]bool, len(split.classes))
	quota := classQuotas(split.classes, split.firstSize)
	assigned := 0
	for position := 0; assigned < split.firstSize; position++ {
		sample := split.shuffle(position)
		if class := split.classes[sample]; quota[class] > 0 {
			quota[class]--
			inFirstSide[sample] = true
			assigned++
		}
	}
	return inFirstSide
}

// classQuotas divides firstSize among the classes in proportion to their sizes. It rounds each quota down, and gives
// the leftover samples to the classes with the largest remainders. For example, 3 samples from classes of sizes 6 and
// 4 are 1.8 and 1.2, which become 2 and 1.
func classQuotas(classes []int, firstSize int) map[int]int {
	sizes := map[int]int{}
	for _, class := range classes {
		sizes[class]++
	}
	quota, remainder := map[int]int{}, map[int]int{}
	leftover := firstSize
	for class, size := range sizes {
		quota[class] = size * firstSize / len(classes)
		remainder[class] = size * firstSize % len(classes)
		leftover -= quota[class]
	}
	largestRemainderFirst := slices.SortedFunc(maps.Keys(sizes), func(a, b int) int {
		return cmp.Or(cmp.Compare(remainder[b], remainder[a]), cmp.Compare(a, b))
	})
	for _, class := range largestRemainderFirst[:min(leftover, len(sizes))] {
		quota[class]++
	}
	return quota
}

// warnOfMissingClasses warns if the requested side of a split lacks some classes.
func (s *Set) warnOfMissingClasses(split rowSplit, isRequested func(sample int) bool) {
	present := map[int]bool{}
	for sample, class := range split.classes {
		if isRequested(sample) {
			present[class] = true
		}
	}
	missing := map[int]bool{}
	for _, class := range split.classes {
		if !present[class] {
			missing[class] = true
		}
	}
	if len(missing) == 0 {
		return
	}
	exampleRow := slices.IndexFunc(split.classes, func(class int) bool { return missing[class] })
	side := "first"
	if split.wantSecond {
		side = "second"
	}
	s.warn(fmt.Sprintf("%s: the %s part of the stratified split is missing %d of the %d classes, such as the class "+
		"of row %d; make that part larger, merge rare classes, or split without stratifying",
		s.name, side, len(missing), len(missing)+len(present), exampleRow))
}

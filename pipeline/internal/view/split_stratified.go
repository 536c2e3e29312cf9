package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// This file implements stratified splits, in which each class has about the same share of both sides.

// stratifiedSubset returns the samples on the requested side of a stratified split, in ascending order.
func stratifiedSubset[T int | int32](s *Set, split rowSplit) (samples []T) {
	inFirstSubset := assignToFirstSubset(split)
	isRequested := func(sample int) bool {
		if split.wantSecond {
			return !inFirstSubset[sample]
		}
		return inFirstSubset[sample]
	}
	s.warnIfClassesMissing(split, isRequested)
	for sample := range inFirstSubset {
		if isRequested(sample) {
			samples = append(samples, T(sample))
		}
	}
	return samples
}

// assignToFirstSubset walks through the shuffle, and assigns each sample to the first side until the quota of its class is
// filled. The result is indexed by sample.
func assignToFirstSubset(split rowSplit) (inFirstSubset []bool) {
	inFirstSubset = make([]bool, len(split.classes))
	quota := classQuotas(split.classes, split.firstSize)
	assigned := 0
	for position := 0; assigned < split.firstSize; position++ {
		sample := split.shuffle(position)
		if class := split.classes[sample]; quota[class] > 0 {
			quota[class]--
			inFirstSubset[sample] = true
			assigned++
		}
	}
	return inFirstSubset
}

// classQuotas divides firstSize among the classes in proportion to their sizes. It rounds each quota down, and gives
// the leftover samples to the classes with the largest remainders. For example, 3 samples from classes of sizes 6 and
// 4 are 1.8 and 1.2, which become 2 and 1.
func classQuotas(classes []int, subsetSize int) map[int]int {
	sizes := map[int]int{}
	for _, class := range classes {
		sizes[class]++
	}
	quota, remainder := map[int]int{}, map[int]int{}
	leftover := subsetSize
	for class, size := range sizes {
		quota[class] = size * subsetSize / len(classes)
		remainder[class] = size * subsetSize % len(classes)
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

// warnIfClassesMissing warns if the requested side of a split lacks some classes.
func (s *Set) warnIfClassesMissing(split rowSplit, inSubset func(sample int) bool) {
	present := map[int]bool{}
	for sample, class := range split.classes {
		if inSubset(sample) {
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
	ordinal := "first"
	if split.wantSecond {
		ordinal = "second"
	}
	s.warn(fmt.Sprintf("%s: the %s part of the stratified split is missing %d of the %d classes, such as the class "+
		"of row %d; make that part larger, merge rare classes, or split without stratifying",
		s.name, ordinal, len(missing), len(missing)+len(present), exampleRow))
}

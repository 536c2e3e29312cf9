package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// This file implements stratified splits, in which each class has about the same share of both subsets.

// stratifiedSubset performs a stratified split of s and returns the sorted sample indices of the subset requested by
// split.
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

// assignToFirstSubset reports, for each sample, whether it belongs to the first subset of a stratified split. It takes
// samples in shuffled order until every class has reached its quota.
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

// classQuotas returns how many samples of each class belong in a stratified subset of subsetSize samples, using the
// largest remainder method. classes holds each sample's label. For example, a subset of 3 from classes of sizes 6 and 4
// has the quotas 2 and 1.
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

// warnIfClassesMissing warns if any class has no samples in the subset produced by a stratified split.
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

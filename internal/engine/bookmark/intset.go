package bookmark

import (
	"cmp"
	"iter"
	"slices"
)

// IntSet is a set of integers stored as sorted, non-adjacent ranges. For example, {1, 2, 3, 7} is IntSet{{1, 4}, {7,
// 8}}. Its methods never modify the receiver.
type IntSet []Range

// Range is the half-open integer interval [First, End).
type Range struct{ First, End int }

// NoLimit is the End of a range that has no upper bound. It exceeds every row number of a stream.
const NoLimit = MaxSamples

// SetOf returns the set of the given numbers. It sorts its argument in place.
func SetOf(numbers []int) (set IntSet) {
	slices.Sort(numbers)
	for _, n := range numbers {
		set = AppendRange(set, n, n+1)
	}
	return set
}

// RangeSet returns the set of integers in [first, end).
func RangeSet(first, end int) IntSet { return AppendRange(nil, first, end) }

// AppendRange adds the integers in [first, end) to set and returns the updated set. first must not precede the start of
// the set's last range, which is extended in place if the two overlap or are adjacent.
func AppendRange(set IntSet, first, end int) IntSet {
	if first >= end {
		return set
	}
	if last := len(set) - 1; last >= 0 && first <= set[last].End {
		set[last].End = max(set[last].End, end)
		return set
	}
	return append(set, Range{first, end})
}

// Size returns the number of integers in the set.
func (set IntSet) Size() (n int) {
	for _, r := range set {
		n += r.End - r.First
	}
	return n
}

// All returns an iterator over the set's elements in ascending order.
func (set IntSet) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for _, r := range set {
			for n := r.First; n < r.End; n++ {
				if !yield(n) {
					return
				}
			}
		}
	}
}

// Clip returns the intersection of set with the interval [first, end).
func (set IntSet) Clip(first, end int) (subset IntSet) {
	for _, r := range set {
		subset = AppendRange(subset, max(first, r.First), min(end, r.End))
	}
	return subset
}

// Slice returns the elements at indexes [first, end) of the sorted set. For example, Slice(2, 4) of {1, 2, 3, 7} is {3,
// 7}. Out-of-range indexes are clamped.
func (set IntSet) Slice(first, end int) (subset IntSet) {
	for _, r := range set {
		size := r.End - r.First
		subset = AppendRange(subset, r.First+max(0, first), r.First+min(size, end))
		// Make the indexes relative to the next range.
		first -= size
		end -= size
	}
	return subset
}

// Gaps returns the integers in [first, end) that are not in the set.
func (set IntSet) Gaps(first, end int) IntSet { return RangeSet(first, end).Difference(set) }

// Difference returns the elements of set that are not in other.
func (set IntSet) Difference(other IntSet) (rest IntSet) {
	for _, r := range set {
		from := r.First // the numbers of r below from are already handled
		for len(other) > 0 && other[0].First < r.End {
			// Keep the numbers before the excluded range, if any, and continue after it.
			excluded := other[0]
			rest = AppendRange(rest, from, excluded.First)
			from = max(from, excluded.End)
			if excluded.End > r.End {
				break // it may overlap the next range of set too
			}
			other = other[1:]
		}
		rest = AppendRange(rest, from, r.End)
	}
	return rest
}

// Union returns the numbers that are in either set.
func (set IntSet) Union(other IntSet) (both IntSet) {
	sorted := slices.Concat(set, other)
	slices.SortFunc(sorted, func(a, b Range) int { return cmp.Compare(a.First, b.First) })
	for _, r := range sorted {
		both = AppendRange(both, r.First, r.End)
	}
	return both
}

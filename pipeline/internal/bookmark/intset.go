package bookmark

import (
	"cmp"
	"iter"
	"slices"
)

// IntSet is a set of numbers, stored as ascending ranges that don't touch. For example, the set 1, 2, 3, 7
// is IntSet{{1, 4}, {7, 8}}. No method changes its receiver.
type IntSet []Range

// Range is the range of numbers from First to End-1.
type Range struct{ First, End int }

// NoLimit is the End of a range that has no upper bound. It exceeds every row number of a stream.
const NoLimit = Samples

// SetOf returns the set of the given numbers. It sorts its argument in place.
func SetOf(numbers []int) (set IntSet) {
	slices.Sort(numbers)
	for _, n := range numbers {
		set = AppendRange(set, n, n+1)
	}
	return set
}

// Between returns the numbers from first to end-1.
func Between(first, end int) IntSet { return AppendRange(nil, first, end) }

// AppendRange adds the numbers from first to end-1 to set. They must not begin before set's last range. If they
// touch that range, AppendRange extends it in place.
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

// Size returns how many numbers the set has.
func (set IntSet) Size() (n int) {
	for _, r := range set {
		n += r.End - r.First
	}
	return n
}

// All yields the numbers in ascending order.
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

// Within returns the numbers of the set that lie from first to end-1.
func (set IntSet) Within(first, end int) (subset IntSet) {
	for _, r := range set {
		subset = AppendRange(subset, max(first, r.First), min(end, r.End))
	}
	return subset
}

// Slice selects numbers by their index in ascending order, like list[first:end]. For the set 1, 2, 3, 7,
// Slice(2, 4) is 3, 7. Indexes out of range are clipped.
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

// Gaps returns the numbers from first to end-1 that are not in the set.
func (set IntSet) Gaps(first, end int) IntSet { return Between(first, end).Without(set) }

// Without returns the numbers of set that aren't in other.
func (set IntSet) Without(other IntSet) (rest IntSet) {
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

package bookmark

import (
	"cmp"
	"iter"
	"slices"
)

// Runs is a set of numbers, stored as ascending ranges that don't touch. For example, the set 1, 2, 3, 7
// is Runs{{1, 4}, {7, 8}}. No method changes its receiver.
type Runs []Run

// Run is the range of numbers from First to End-1.
type Run struct{ First, End int }

// RunsOf returns the set of the given numbers. It sorts its argument in place.
func RunsOf(numbers []int) (r Runs) {
	slices.Sort(numbers)
	for _, n := range numbers {
		r = AppendRun(r, n, n+1)
	}
	return r
}

// Between returns the numbers from first to end-1.
func Between(first, end int) Runs { return AppendRun(nil, first, end) }

// AppendRun adds the numbers from first to end-1 to r. They must not begin before r's last range. If they
// touch that range, AppendRun extends it in place.
func AppendRun(r Runs, first, end int) Runs {
	if first >= end {
		return r
	}
	if last := len(r) - 1; last >= 0 && first <= r[last].End {
		r[last].End = max(r[last].End, end)
		return r
	}
	return append(r, Run{first, end})
}

// Size returns how many numbers the set has.
func (r Runs) Size() (n int) {
	for _, each := range r {
		n += each.End - each.First
	}
	return n
}

// All yields the numbers in ascending order.
func (r Runs) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for _, each := range r {
			for n := each.First; n < each.End; n++ {
				if !yield(n) {
					return
				}
			}
		}
	}
}

// Within returns the numbers of the set that lie from first to end-1.
func (r Runs) Within(first, end int) (subset Runs) {
	for _, each := range r {
		subset = AppendRun(subset, max(first, each.First), min(end, each.End))
	}
	return subset
}

// Slice selects numbers by their index in ascending order, like list[first:end]. For the set 1, 2, 3, 7,
// Slice(2, 4) is 3, 7. Indexes out of range are clipped.
func (r Runs) Slice(first, end int) (subset Runs) {
	for _, each := range r {
		size := each.End - each.First
		subset = AppendRun(subset, each.First+max(0, first), each.First+min(size, end))
		// Make the indexes relative to the next range.
		first -= size
		end -= size
	}
	return subset
}

// Gaps returns the numbers from first to end-1 that are not in the set.
func (r Runs) Gaps(first, end int) Runs { return Between(first, end).Without(r) }

// Without returns the numbers of r that aren't in other.
func (r Runs) Without(other Runs) (rest Runs) {
	for _, each := range r {
		from := each.First // the numbers of each below from are already handled
		for len(other) > 0 && other[0].First < each.End {
			// Keep the numbers before the excluded range, if any, and continue after it.
			excluded := other[0]
			rest = AppendRun(rest, from, excluded.First)
			from = max(from, excluded.End)
			if excluded.End > each.End {
				break // it may overlap the next range of r too
			}
			other = other[1:]
		}
		rest = AppendRun(rest, from, each.End)
	}
	return rest
}

// Union returns the numbers that are in either set.
func (r Runs) Union(other Runs) (both Runs) {
	sorted := slices.Concat(r, other)
	slices.SortFunc(sorted, func(a, b Run) int { return cmp.Compare(a.First, b.First) })
	for _, each := range sorted {
		both = AppendRun(both, each.First, each.End)
	}
	return both
}

package stream

import (
	"cmp"
	"iter"
	"slices"
)

// runs is a set of numbers, as ascending ranges that don't touch. No method changes its receiver.
type runs []run

// run is the numbers from first to end-1.
type run struct{ first, end int }

// runsOf returns the set of some numbers, which it sorts.
func runsOf(numbers []int) (r runs) {
	slices.Sort(numbers)
	for _, n := range numbers {
		r = appendRun(r, n, n+1)
	}
	return r
}

// between returns the numbers from first to end-1.
func between(first, end int) runs { return appendRun(nil, first, end) }

// appendRun adds a range that doesn't begin before the last one of r. It may change that one.
func appendRun(r runs, first, end int) runs {
	switch last := len(r) - 1; {
	case first >= end:
	case last >= 0 && first <= r[last].end:
		r[last].end = max(r[last].end, end)
	default:
		r = append(r, run{first, end})
	}
	return r
}

func (r runs) size() (n int) {
	for _, each := range r {
		n += each.end - each.first
	}
	return n
}

// all yields the numbers in ascending order.
func (r runs) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for _, each := range r {
			for n := each.first; n < each.end; n++ {
				if !yield(n) {
					return
				}
			}
		}
	}
}

// within returns the numbers of the set that lie from first to end-1.
func (r runs) within(first, end int) (some runs) {
	for _, each := range r {
		some = appendRun(some, max(first, each.first), min(end, each.end))
	}
	return some
}

// slice returns the set without its first smallest numbers, and with no more than end-first of them.
func (r runs) slice(first, end int) (some runs) {
	for _, each := range r {
		size := each.end - each.first
		some = appendRun(some, each.first+max(0, first), each.first+min(size, end))
		first -= size
		end -= size
	}
	return some
}

// gaps returns the numbers from first to end-1 that the set lacks.
func (r runs) gaps(first, end int) runs { return between(first, end).without(r) }

// without returns the numbers that another set lacks.
func (r runs) without(other runs) (rest runs) {
	for _, each := range r {
		for len(other) > 0 && other[0].first < each.end {
			rest = appendRun(rest, each.first, other[0].first)
			each.first = max(each.first, other[0].end)
			if other[0].end > each.end {
				break
			}
			other = other[1:]
		}
		rest = appendRun(rest, each.first, each.end)
	}
	return rest
}

func (r runs) union(other runs) (both runs) {
	sorted := slices.Concat(r, other)
	slices.SortFunc(sorted, func(a, b run) int { return cmp.Compare(a.first, b.first) })
	for _, each := range sorted {
		both = appendRun(both, each.first, each.end)
	}
	return both
}

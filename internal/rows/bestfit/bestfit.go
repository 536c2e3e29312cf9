// Package bestfit implements best-fit bin packing of items into fixed-length rows. Each item is placed in the fullest
// row that has enough free space. The least space is wasted if the longest items are added first.
package bestfit

import "math/bits"

// Rows assigns items to rows. It keeps the rows in stacks, one for each amount of free space.
type Rows struct {
	top      []int // the top row of each stack, indexed by free space; rows are numbered from 1
	below    []int // for each row, the next row in its stack, or 0
	nonEmpty bitset
}

// NewRows returns an empty Rows whose rows will have the given length.
func NewRows(length int) *Rows {
	return &Rows{top: make([]int, length+1), nonEmpty: make(bitset, length/64+1)}
}

// Len returns the number of rows.
func (r *Rows) Len() int { return len(r.below) }

// Add places an item of size n, which must not exceed the row length, and returns the index of its row.
func (r *Rows) Add(n int) int {
	free := r.nonEmpty.next(n)
	if free < 0 {
		free, r.below = len(r.top)-1, append(r.below, 0)
		r.top[free] = len(r.below)
	}
	row := r.top[free]
	r.top[free] = r.below[row-1]
	r.nonEmpty.set(free, r.top[free] > 0)
	free -= n
	r.below[row-1], r.top[free] = r.top[free], row
	r.nonEmpty.set(free, true)
	return row - 1
}

// Count returns the number of rows needed to pack a set of items, longest first. items[n] is the number of items of
// size n, and the row length is len(items)-1. The running time does not grow with the number of items.
func Count(items []int) (rows int) {
	length := len(items) - 1
	rowsByFree, nonEmpty := make([]int, length+1), make(bitset, length/64+1) // the number of rows with each amount of free space
	for n := length; n > 0; n-- {
		for left := items[n]; left > 0; {
			free := nonEmpty.next(n)
			if free < 0 {
				free, rowsByFree[length] = length, max(1, left/(length/n))
				rows += rowsByFree[length]
			}
			// The row that received an item remains the best fit until no more items of this size fit in it.
			perRow := min(left, free/n)
			filled := min(rowsByFree[free], left/perRow)
			rowsByFree[free] -= filled
			rowsByFree[free-perRow*n] += filled
			nonEmpty.set(free, rowsByFree[free] > 0)
			nonEmpty.set(free-perRow*n, true)
			left -= filled * perRow
		}
	}
	return rows
}

type bitset []uint64

func (s bitset) set(i int, on bool) {
	s[i/64] &^= 1 << (i % 64)
	if on {
		s[i/64] |= 1 << (i % 64)
	}
}

// next returns the index of the first set bit at or after i, or -1 if there is none.
func (s bitset) next(i int) int {
	word := i / 64
	for rest := s[word] >> (i % 64) << (i % 64); ; rest = s[word] {
		if rest != 0 {
			return word*64 + bits.TrailingZeros64(rest)
		}
		word++
		if word == len(s) {
			return -1
		}
	}
}

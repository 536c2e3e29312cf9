// Package bestfit packs items into rows of one length. An item goes into the fullest row that
// has room for it. That wastes least if the longest items come first.
package bestfit

import "math/bits"

// Rows says which row each item goes into.
type Rows struct {
	top   []int // a stack of rows for each amount of free room; rows count from 1
	below []int // for each row, the one below it in its stack
	some  bitset
}

// NewRows returns no rows of this length.
func NewRows(length int) *Rows {
	return &Rows{top: make([]int, length+1), some: make(bitset, length/64+1)}
}

// Len returns the number of rows.
func (r *Rows) Len() int { return len(r.below) }

// Add adds an item of size n, which must fit a row, and returns its row.
func (r *Rows) Add(n int) int {
	free := r.some.next(n)
	if free < 0 {
		free, r.below = len(r.top)-1, append(r.below, 0)
		r.top[free] = len(r.below)
	}
	row := r.top[free]
	r.top[free] = r.below[row-1]
	r.some.set(free, r.top[free] > 0)
	free -= n
	r.below[row-1], r.top[free] = r.top[free], row
	r.some.set(free, true)
	return row - 1
}

// Count returns how many rows of the length len(items)-1 hold items[n] items of each size n,
// added from the longest to size 1. Its time doesn't grow with their number.
func Count(items []int) (rows int) {
	length := len(items) - 1
	have, some := make([]int, length+1), make(bitset, length/64+1) // rows by their free room
	for n := length; n > 0; n-- {
		for left := items[n]; left > 0; {
			free := some.next(n)
			if free < 0 {
				free, have[length] = length, max(1, left/(length/n))
				rows += have[length]
			}
			// The row that took an item stays the best one, until it has no room.
			each := min(left, free/n)
			filled := min(have[free], left/each)
			have[free] -= filled
			have[free-each*n] += filled
			some.set(free, have[free] > 0)
			some.set(free-each*n, true)
			left -= filled * each
		}
	}
	return rows
}

type bitset []uint64

func (s bitset) set(i int, on bool) {
	if s[i/64] &^= 1 << (i % 64); on {
		s[i/64] |= 1 << (i % 64)
	}
}

// next returns the first bit that is set, from bit i on, or -1.
func (s bitset) next(i int) int {
	word := i / 64
	for rest := s[word] >> (i % 64) << (i % 64); ; rest = s[word] {
		if rest != 0 {
			return word*64 + bits.TrailingZeros64(rest)
		}
		if word++; word == len(s) {
			return -1
		}
	}
}

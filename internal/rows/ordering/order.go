// Package ordering has the parts of the sampling orders that package sampler shares with the engine: the division of
// a global batch into slots, and the schedule by which a mixture interleaves its sources. The comment of package
// sampler explains the terms.
package ordering

import "fmt"

// Order is the same as sampler.Order.
type Order interface {
	Len() int
	Epoch(seed uint64, epoch int) (at func(pos int) int)
	String() string
}

// Invertible is an Order that reads each sample once and can compute its position.
type Invertible interface {
	Order
	// Inverse returns the inverse of Epoch: if at(p) is s, then pos(s) is p.
	// pos is safe for concurrent use.
	Inverse(seed uint64, epoch int) (pos func(sample int) int)
}

// CheckPosition panics if pos is not a position in an epoch of n samples.
func CheckPosition(pos, n int) {
	if uint(pos) >= uint(n) {
		panic(fmt.Sprintf("sampler: position %d is out of range for %d samples", pos, n))
	}
}

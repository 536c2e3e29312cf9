package torchrand

// renew is the SIMD version of renewGeneric. It processes four words at a time.
//
//go:noescape
func renew(state *[2 * words]uint32, block *[words]uint32)

// remainders is the SIMD version of remaindersGeneric. It processes two words at a time.
func remainders(draws []uint32, n uint32) {
	if last := len(draws) - 1; last%2 == 0 {
		draws[last] %= n - uint32(last)
	}
	remainderPairs(draws, n)
}

// remainderPairs sets draws[k] to draws[k] % (n-k), two elements at a time. If len(draws) is odd, the last element is
// left unchanged.
//
//go:noescape
func remainderPairs(draws []uint32, n uint32)

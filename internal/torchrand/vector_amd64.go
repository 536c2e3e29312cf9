package torchrand

// renew does what renewPlain does, four words at a time.
//
//go:noescape
func renew(state *[2 * words]uint32, block *[words]uint32)

// remainders does what remaindersPlain does, two words at a time.
func remainders(draws []uint32, n uint32) {
	if last := len(draws) - 1; last%2 == 0 {
		draws[last] %= n - uint32(last)
	}
	remainderPairs(draws, n)
}

// remainderPairs ignores the last draw if their number is odd.
//
//go:noescape
func remainderPairs(draws []uint32, n uint32)

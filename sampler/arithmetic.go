package sampler

import (
	"math/bits"
	"slices"
)

// gcd returns the greatest common divisor of a and b.
func gcd(a, b int) int {
	for b > 0 {
		a, b = b, a%b
	}
	return a
}

// mulDiv returns a·b/d, rounded down.
func mulDiv(a, b, d int) int { return mulAddDiv(a, b, 0, d) }

// mulDivCeil returns a·b/d, rounded up.
func mulDivCeil(a, b, d int) int { return mulAddDiv(a, b, d-1, d) }

// mulAddDiv returns (a·b+c)/d, rounded down, for arguments that are not negative. It computes the product in 128 bits.
// If the quotient itself overflows, it wraps around, as in ordinary integer arithmetic.
func mulAddDiv(a, b, c, d int) int {
	high, low := bits.Mul64(uint64(a), uint64(b))
	low, carry := bits.Add64(low, uint64(c), 0)
	high += carry
	if quotientOverflows := high >= uint64(d); quotientOverflows {
		high %= uint64(d) // keeps the quotient's low 64 bits; otherwise Div64 would panic
	}
	quotient, _ := bits.Div64(high, low, uint64(d))
	return int(quotient)
}

// findInterval returns the index of the interval that contains x, given the sorted starts of adjacent intervals.
// For example, with the starts 0 4 9, the numbers 4 to 8 are in interval 1.
func findInterval(starts []int, x int) int {
	next, _ := slices.BinarySearch(starts, x+1)
	return next - 1
}

package ordering

import "math/bits"

// GCD returns the greatest common divisor of a and b.
func GCD(a, b int) int {
	for b > 0 {
		a, b = b, a%b
	}
	return a
}

// MulDiv returns a·b/d, rounded down.
func MulDiv(a, b, d int) int { return mulAddDiv(a, b, 0, d) }

// MulDivCeil returns a·b/d, rounded up.
func MulDivCeil(a, b, d int) int { return mulAddDiv(a, b, d-1, d) }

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

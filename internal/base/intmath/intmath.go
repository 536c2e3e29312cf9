// Package intmath provides integer arithmetic that the standard library lacks. It has no dependencies, so any
// package may import it.
package intmath

// CeilDiv returns n/d rounded up, such as the number of batches of size d in n samples. d must be positive. Unlike
// (n+d-1)/d, it cannot overflow.
func CeilDiv(n, d int) int {
	if n%d > 0 {
		return n/d + 1
	}
	return n / d
}

// RoundUp returns the smallest multiple of unit that is at least n. unit must be positive.
func RoundUp(n, unit int) int { return CeilDiv(n, unit) * unit }

// Sum returns the sum of the numbers.
func Sum(numbers []int) (sum int) {
	for _, n := range numbers {
		sum += n
	}
	return sum
}

//go:build !amd64

package sampler

// roundPairSIMD is the fallback for the SIMD shuffle in shuffled_amd64.go. It returns all numbers
// unprocessed, so the caller handles them one by one.
func (*feistel) roundPairSIMD(numbers []int, _, _ uint64) []int { return numbers }

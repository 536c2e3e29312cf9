package sampler

// useAVX512 reports whether the Feistel network behind Shuffled can use AVX-512.
var useAVX512 = hasAVX512DQ()

// hasAVX512DQ is implemented in assembly, to avoid a dependency on golang.org/x/sys/cpu.
func hasAVX512DQ() bool

// roundPairSIMD applies a pair of Feistel rounds to numbers, in place, eight at a time.
// It returns the remaining numbers, which the caller must process.
func (f *feistel) roundPairSIMD(numbers []int, lowKey, highKey uint64) []int {
	n := len(numbers) &^ 7       // rounded down to a multiple of 8
	radixFits := f.radix < 1<<32 // the assembly multiplies by a 32-bit radix
	if !useAVX512 || n == 0 || !radixFits {
		return numbers
	}
	round8(&numbers[0], n, lowKey, highKey, f.radix, f.lowBits)
	return numbers[n:]
}

// round8 applies feistel.roundPair to n numbers. n must be a positive multiple of 8.
//
//go:noescape
func round8(numbers *int, n int, lowKey, highKey, radix uint64, lowBits uint)

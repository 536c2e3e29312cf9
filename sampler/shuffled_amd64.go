package sampler

// vectors reports whether the Feistel network behind Shuffled can use AVX-512.
var vectors = hasAVX512DQ()

// hasAVX512DQ is implemented in assembly, to avoid a dependency on golang.org/x/sys/cpu.
func hasAVX512DQ() bool

// roundVectors applies a pair of Feistel rounds with keys a and b to numbers, in place, eight at a time.
// It returns the remaining numbers, which the caller must process.
func (w *network) roundVectors(numbers []int, a, b uint64) []int {
	n := len(numbers) &^ 7
	if !vectors || n == 0 || w.radix >= 1<<32 {
		return numbers
	}
	round8(&numbers[0], n, a, b, w.radix, w.low)
	return numbers[n:]
}

// round8 applies network.round to n numbers. n must be a positive multiple of 8.
//
//go:noescape
func round8(numbers *int, n int, a, b, radix uint64, low uint)

package sampler

var vectors = hasAVX512DQ()

// hasAVX512DQ replaces golang.org/x/sys/cpu, which programs that only sample would have to require.
func hasAVX512DQ() bool

// roundVectors does a pair of rounds for as many numbers as fill vectors, and returns the rest.
func (w *network) roundVectors(numbers []int, a, b uint64) []int {
	n := len(numbers) &^ 7
	if !vectors || n == 0 || w.radix >= 1<<32 {
		return numbers
	}
	round8(&numbers[0], n, a, b, w.radix, w.low)
	return numbers[n:]
}

// round8 is network.round for n numbers. n is a multiple of 8, and not 0.
//
//go:noescape
func round8(numbers *int, n int, a, b, radix uint64, low uint)

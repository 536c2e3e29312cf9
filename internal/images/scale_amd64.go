package images

import "golang.org/x/sys/cpu"

// splitWeights splits two fixed-point weights for 16-bit SIMD multiplication. high contains both weights truncated to
// a.bits fractional bits, and low contains their remaining bits. Each result is a packed pair of int16 values.
func (a *axis) splitWeights(first, second int32) (high, low uint32) {
	bits := uint(weightBits - a.bits)
	high = uint32(uint16(first>>bits)) | uint32(second>>bits)<<16
	low = uint32(first&(1<<bits-1)) | uint32(second&(1<<bits-1))<<16
	return high, low
}

// prepareHorizontal rearranges the weights into a.pairs, in the layout that scaleLine's AVX2 code expects. Each block
// contains four weights for each of four output pixels, with every pair of weights repeated for the four channels. If
// the weights do not fit in 16 bits, each block is followed by a block with their low bits.
func (a *axis) prepareHorizontal() {
	const block = 32
	step := 2 * block
	if a.coarse {
		step = block
	}
	a.pairs = ensureLen(a.pairs, len(a.weights)/16*step)
	pairs := a.pairs
	for i := 0; i < len(a.first); i += 4 {
		for k := 0; k < a.n; k += 4 {
			for pixel, at := range [4]int{0, 16, 4, 20} {
				w := (*[4]int32)(a.weights[(i+pixel)*a.n+k:])
				high, low := a.splitWeights(w[0], w[1])
				nextHigh, nextLow := a.splitWeights(w[2], w[3])
				broadcastPairs((*[12]uint32)(pairs[at:]), high, nextHigh)
				if !a.coarse {
					broadcastPairs((*[12]uint32)(pairs[block+at:]), low, nextLow)
				}
			}
			pairs = pairs[step:]
		}
	}
}

// broadcastPairs sets dst[0:4] to first and dst[8:12] to second. This fills the same 128-bit half of two consecutive
// AVX2 vectors.
func broadcastPairs(dst *[12]uint32, first, second uint32) {
	dst[0], dst[1], dst[2], dst[3] = first, first, first, first
	dst[8], dst[9], dst[10], dst[11] = second, second, second, second
}

// prepareVertical rearranges the weights into a.pairs, in the layout that the AVX2 code in sumLines expects.
func (a *axis) prepareVertical() {
	a.pairs = ensureLen(a.pairs, len(a.weights))
	for k := 0; k < len(a.weights); k += 2 {
		a.pairs[k], a.pairs[k+1] = a.splitWeights(a.weights[k], a.weights[k+1])
	}
}

// scaleLine resizes one line of pixels horizontally, using the weights in a. It may read up to a.n pixels past the
// last source pixel, so src must be padded. The padding does not affect the result.
func scaleLine(dst, src []byte, a *axis) {
	switch {
	case !cpu.X86.HasAVX2:
		scaleLineGeneric(dst, src, a)
	case a.coarse:
		scaleLineCoarseAVX2(dst, src, a.first, a.pairs, a.n, a.bits)
	default:
		scaleLineAVX2(dst, src, a.first, a.pairs, a.n)
	}
}

// sumLines computes output line y of a vertical resize as a weighted sum of input lines, and stores it in dst. lines
// must contain an even number of lines of len(dst) bytes each, and len(dst) must be a multiple of 32.
func sumLines(dst, lines []byte, a *axis, y int) {
	switch {
	case !cpu.X86.HasAVX2:
		sumLinesGeneric(dst, lines, a, y)
	case a.coarse:
		sumLinesCoarseAVX2(dst, lines, a.pairs[y*a.n:], a.bits)
	default:
		sumLinesAVX2(dst, lines, a.pairs[y*a.n:])
	}
}

//go:noescape
func scaleLineAVX2(dst, src []byte, first []int32, pairs []uint32, n int)

//go:noescape
func scaleLineCoarseAVX2(dst, src []byte, first []int32, pairs []uint32, n, bits int)

//go:noescape
func sumLinesAVX2(dst, lines []byte, pairs []uint32)

//go:noescape
func sumLinesCoarseAVX2(dst, lines []byte, pairs []uint32, bits int)

package images

import "golang.org/x/sys/cpu"

// split returns two weights as pairs of int16: their coarse parts, and the rest.
func (a *axis) split(first, second int32) (high, low uint32) {
	bits := uint(shift - a.bits)
	high = uint32(uint16(first>>bits)) | uint32(second>>bits)<<16
	low = uint32(first&(1<<bits-1)) | uint32(second&(1<<bits-1))<<16
	return high, low
}

// prepareAcross arranges the weights for scaleLine. A block has four weights of four pixels, each
// pair repeated for the four channels. Unless the weights are coarse, a block of their low parts
// follows.
func (a *axis) prepareAcross() {
	const block = 32
	step := 2 * block
	if a.coarse {
		step = block
	}
	a.pairs = resized(a.pairs, len(a.weights)/16*step)
	pairs := a.pairs
	for i := 0; i < len(a.first); i += 4 {
		for k := 0; k < a.n; k += 4 {
			for pixel, at := range [4]int{0, 16, 4, 20} {
				w := (*[4]int32)(a.weights[(i+pixel)*a.n+k:])
				high, low := a.split(w[0], w[1])
				nextHigh, nextLow := a.split(w[2], w[3])
				repeat((*[12]uint32)(pairs[at:]), high, nextHigh)
				if !a.coarse {
					repeat((*[12]uint32)(pairs[block+at:]), low, nextLow)
				}
			}
			pairs = pairs[step:]
		}
	}
}

// repeat fills one half of two vectors.
func repeat(to *[12]uint32, first, second uint32) {
	to[0], to[1], to[2], to[3] = first, first, first, first
	to[8], to[9], to[10], to[11] = second, second, second, second
}

// prepareDown arranges the weights for sumLines.
func (a *axis) prepareDown() {
	a.pairs = resized(a.pairs, len(a.weights))
	for k := 0; k < len(a.weights); k += 2 {
		a.pairs[k], a.pairs[k+1] = a.split(a.weights[k], a.weights[k+1])
	}
}

// scaleLine scales a line of pixels. It may read a.n pixels after the end of the part to
// scale, whose values don't matter.
func scaleLine(dst, src []byte, a *axis) {
	switch {
	case !cpu.X86.HasAVX2:
		scaleLineSlowly(dst, src, a)
	case a.coarse:
		scaleLineCoarseAVX2(dst, src, a.first, a.pairs, a.n, a.bits)
	default:
		scaleLineAVX2(dst, src, a.first, a.pairs, a.n)
	}
}

// sumLines computes line y of the result. It is the weighted sum of an even number of lines that
// have the length of dst, a multiple of 32.
func sumLines(dst, lines []byte, a *axis, y int) {
	switch {
	case !cpu.X86.HasAVX2:
		sumLinesSlowly(dst, lines, a, y)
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

package images

import "github.com/shardfeed/shardfeed/internal/images/neon"

// prepareHorizontal and prepareVertical do nothing on arm64, because the NEON code needs no special weight layout.
func (a *axis) prepareHorizontal() {}
func (a *axis) prepareVertical()   {}

// scaleLine resizes one line of pixels horizontally, using the weights in a. It may read up to a.n pixels past the
// last source pixel, so src must be padded. The padding does not affect the result.
func scaleLine(dst, src []byte, a *axis) {
	if !neon.Enabled() {
		scaleLineGeneric(dst, src, a)
		return
	}
	neon.ScaleLine(dst[:4*len(a.first)], src, a.first, a.weights, a.n)
}

// sumLines computes output line y of a vertical resize as a weighted sum of input lines, and stores it in dst. lines
// must contain an even number of lines of len(dst) bytes each, and len(dst) must be a multiple of 32.
func sumLines(dst, lines []byte, a *axis, y int) {
	if !neon.Enabled() {
		sumLinesGeneric(dst, lines, a, y)
		return
	}
	neon.SumLines(dst, lines, a.weights[y*a.n:][:len(lines)/len(dst)])
}

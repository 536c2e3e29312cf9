package images

import "github.com/shardfeed/shardfeed/shards/images/internal/neon"

// NEON multiplies by the weights as they are.
func (a *axis) prepareAcross() {}
func (a *axis) prepareDown()   {}

// scaleLine scales a line of pixels. It may read a.n pixels after the end of the part to
// scale, whose values don't matter.
func scaleLine(dst, src []byte, a *axis) {
	if !neon.Enabled() {
		scaleLineSlowly(dst, src, a)
		return
	}
	neon.ScaleLine(dst[:4*len(a.first)], src, a.first, a.weights, a.n)
}

// sumLines computes line y of the result. It is the weighted sum of an even number of lines that
// have the length of dst, a multiple of 32.
func sumLines(dst, lines []byte, a *axis, y int) {
	if !neon.Enabled() {
		sumLinesSlowly(dst, lines, a, y)
		return
	}
	neon.SumLines(dst, lines, a.weights[y*a.n:][:len(lines)/len(dst)])
}

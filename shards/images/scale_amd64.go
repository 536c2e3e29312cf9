package images

import "golang.org/x/sys/cpu"

// widen repeats the weights as scaleLineAVX2 needs them: each pair for the four channels
// of a pixel.
func (a *axis) widen() {
	a.wide = resized(a.wide, 2*len(a.weights))
	for i := range a.first {
		for k := 0; k < a.n; k += 2 {
			w := a.weights[i*a.n+k:]
			pair := uint32(uint16(w[0])) | uint32(w[1])<<16
			vector := 4*(i/4*a.n/4+k/4) + 2*(i%2) + k/2%2
			to := (*[4]uint32)(a.wide[8*vector+4*(i/2%2):])
			to[0], to[1], to[2], to[3] = pair, pair, pair, pair
		}
	}
}

// scaleLine scales a line of pixels. It may read a.n pixels after the end of the part to
// scale, whose values don't matter.
func scaleLine(dst, src []byte, a *axis) {
	if !cpu.X86.HasAVX2 {
		scaleLineSlowly(dst, src, a)
		return
	}
	scaleLineAVX2(dst, src, a.first, a.wide, a.n)
}

// sumLines computes the weighted sum of lines that have the length of dst, a multiple
// of 32.
func sumLines(dst, lines []byte, weights []int16) {
	if !cpu.X86.HasAVX2 {
		sumLinesSlowly(dst, lines, weights)
		return
	}
	sumLinesAVX2(dst, lines, weights)
}

//go:noescape
func scaleLineAVX2(dst, src []byte, first []int32, wide []uint32, n int)

//go:noescape
func sumLinesAVX2(dst, lines []byte, weights []int16)

package fastpng

// PNG filter types. A filter predicts each byte from the pixel to its left, the pixel above it, or both.
const (
	none = iota
	sub
	up
	average
	paeth
)

// rowPadding is the number of bytes after a row that vector instructions may read or overwrite.
const rowPadding = 32

// unfilterGeneric is the portable (non-SIMD) implementation of unfilter.
func unfilterGeneric(dst, src, above []byte, filter byte, step int) {
	src, above = src[:len(dst)], above[:len(dst)]
	switch filter {
	case none:
		copy(dst, src)
	case sub:
		copy(dst, src[:step])
		for i := step; i < len(dst); i++ {
			dst[i] = src[i] + dst[i-step]
		}
	case up:
		for i := range dst {
			dst[i] = src[i] + above[i]
		}
	case average:
		for i := range step {
			dst[i] = src[i] + above[i]/2
		}
		for i := step; i < len(dst); i++ {
			dst[i] = src[i] + byte((int(dst[i-step])+int(above[i]))/2)
		}
	case paeth:
		for i := range step {
			dst[i] = src[i] + above[i]
		}
		for i := step; i < len(dst); i++ {
			dst[i] = src[i] + byte(paethPredict(int(dst[i-step]), int(above[i]), int(above[i-step])))
		}
	}
}

// paethPredict is the Paeth predictor: it returns the argument that is nearest to left+above-corner.
// This form has no absolute values and compiles without branches.
func paethPredict(left, above, corner int) int {
	threshold := 3*corner - above - left
	low, high := min(left, above), max(left, above)
	nearest := low
	if high > threshold {
		nearest = corner
	}
	if threshold <= low {
		nearest = high
	}
	return nearest
}

package simd

import "math"

// ReLU sets y to max(x, 0). A NaN stays NaN. y may be the same slice as x.
func ReLU(y, x []float32) {
	x = x[:len(y)]
	done := wholeVectors(len(y))
	if done > 0 {
		reluAVX2(&y[0], &x[0], done)
	}
	for i := done; i < len(y); i++ {
		y[i] = max(x[i], 0)
	}
}

// ReLUGradient sets dx to 0 where y is 0, and to dy elsewhere. y must be a result of ReLU.
func ReLUGradient(dx, dy, y []float32) {
	dy, y = dy[:len(dx)], y[:len(dx)]
	done := wholeVectors(len(dx))
	if done > 0 {
		reluGradientAVX2(&dx[0], &dy[0], &y[0], done)
	}
	for i := done; i < len(dx); i++ {
		// A branch would be ten times slower here, since its outcome is random. Negating any nonzero bit pattern
		// sets the sign bit, and the shift copies that bit to all others.
		mask := uint32(-int64(math.Float32bits(y[i])) >> 63)
		dx[i] = math.Float32frombits(math.Float32bits(dy[i]) & mask)
	}
}

// AddVectors sets sums to a + b. sums may be the same slice as a or b.
func AddVectors(sums, a, b []float32) {
	a, b = a[:len(sums)], b[:len(sums)]
	done := wholeVectors(len(sums))
	if done > 0 {
		addVectorsAVX2(&sums[0], &a[0], &b[0], done)
	}
	for i := done; i < len(sums); i++ {
		sums[i] = a[i] + b[i]
	}
}

// ScalePixels sets y to pixels/255.
func ScalePixels(y []float32, pixels []uint8) {
	pixels = pixels[:len(y)]
	done := wholeVectors(len(y))
	if done > 0 {
		divideBytesAVX2(&y[0], &pixels[0], done, 255)
	}
	for i := done; i < len(y); i++ {
		y[i] = scaledPixel[pixels[i]]
	}
}

// scaledPixel is a lookup table that maps each 8-bit pixel value p to p/255.
var scaledPixel = func() (table [256]float32) {
	for p := range table {
		table[p] = float32(p) / 255
	}
	return table
}()

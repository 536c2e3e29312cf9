package pixels

import "math"

// BoxBlur implements Pillow's GaussianBlur, which approximates a Gaussian with three horizontal box blurs followed by
// three vertical ones. Each pass rounds to 8 bits, and pads the image by repeating its edge pixels.
func BoxBlur(m *Image, sigmaX, sigmaY float32) {
	boxBlur(m, newBoxFilter(sigmaX), newBoxFilter(sigmaY))
}

// boxBlurGeneric is the portable implementation of boxBlur. Its running time is independent of the blur radius.
func boxBlurGeneric(m *Image, horizontal, vertical boxFilter) {
	horizontal.blurGeneric(m.Pix, m.Height, 4*m.Width, m.Width, 4)
	vertical.blurGeneric(m.Pix, m.Width, 4, m.Height, 4*m.Width)
}

const boxPasses = 3

// A boxFilter is a one-dimensional box blur kernel. Pixels within radius of the center are weighted by inner, and the
// next pixel on each side by outer. The weights have 24 fractional bits.
type boxFilter struct {
	radius       int
	inner, outer uint32
}

// newBoxFilter returns a box filter that, applied three times, approximates a Gaussian with standard deviation sigma.
// See Gwosdek et al., "Theoretical Foundations of Gaussian Convolution by Extended Box Filtering". The explicit
// conversions prevent fused multiply-adds, so that the rounding matches Pillow's.
func newBoxFilter(sigma float32) boxFilter {
	variance := sigma * sigma / boxPasses
	length := float32(math.Sqrt(float64(12*float64(variance)) + 1))
	whole := float32(math.Floor((float64(length) - 1) / 2))
	fraction := (2*whole + 1) * (float32(whole*(whole+1)) - float32(3*variance))
	fraction /= 6 * (variance - float32((whole+1)*(whole+1)))
	radius := whole + fraction
	b := boxFilter{radius: int(radius), inner: uint32(1 << 24 / (2*radius + 1))}
	b.outer = (1<<24 - uint32(2*b.radius+1)*b.inner) / 2
	return b
}

// blurGeneric applies all box blur passes along one axis of an image, in place and without SIMD. It processes the
// given number of lines (rows or columns), which are lineStride bytes apart. Each line has n pixels, which are stride
// bytes apart.
func (b boxFilter) blurGeneric(pix []byte, lines, lineStride, n, stride int) {
	values := make([]uint32, n)
	at := func(i int) uint32 { return values[min(max(i, 0), n-1)] }
	for line := range lines {
		for pass := range 3 * boxPasses {
			channel := pix[line*lineStride+pass%3:]
			for i := range values {
				values[i] = uint32(channel[i*stride])
			}
			// Start with the sum of the box around pixel -1.
			inside := min(b.radius, n)
			sum := uint32(b.radius+1)*values[0] + uint32(b.radius-inside)*values[n-1]
			for _, v := range values[:inside] {
				sum += v
			}
			for i := range values {
				before := at(i - b.radius - 1)
				sum += at(i+b.radius) - before
				channel[i*stride] = byte((sum*b.inner + (before+at(i+b.radius+1))*b.outer + 1<<23) >> 24)
			}
		}
	}
}

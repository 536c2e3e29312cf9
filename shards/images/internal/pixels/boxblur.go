package pixels

import "math"

// BoxBlur is Pillow's GaussianBlur, which approximates a Gaussian with three box blurs across, and
// then three down. Each rounds to bytes, and repeats the pixels at the edges.
func BoxBlur(m *Image, sigmaX, sigmaY float32) {
	boxBlur(m, boxFor(sigmaX), boxFor(sigmaY))
}

// boxBlurSlowly is boxBlur without vector instructions. Its time doesn't grow with the radius.
func boxBlurSlowly(m *Image, across, down box) {
	across.blurSlowly(m.Pix, m.Height, 4*m.Width, m.Width, 4)
	down.blurSlowly(m.Pix, m.Width, 4, m.Height, 4*m.Width)
}

const boxPasses = 3

// A box gives the weight inner to the pixels within its radius, and outer to the next one on each
// side. Weights are fractions of 1<<24.
type box struct {
	radius       int
	inner, outer uint32
}

// boxFor returns the box whose passes have a standard deviation of sigma, after Gwosdek and others,
// "Theoretical Foundations of Gaussian Convolution by Extended Box Filtering". It rounds as Pillow does:
// the conversions prevent fused multiply-adds.
func boxFor(sigma float32) box {
	variance := sigma * sigma / boxPasses
	length := float32(math.Sqrt(float64(12*float64(variance)) + 1))
	whole := float32(math.Floor((float64(length) - 1) / 2))
	fraction := (2*whole + 1) * (float32(whole*(whole+1)) - float32(3*variance))
	fraction /= 6 * (variance - float32((whole+1)*(whole+1)))
	radius := whole + fraction
	b := box{radius: int(radius), inner: uint32(1 << 24 / (2*radius + 1))}
	b.outer = (1<<24 - uint32(2*b.radius+1)*b.inner) / 2
	return b
}

// blurSlowly makes all passes along some lines of n pixels each. The strides are in bytes.
func (b box) blurSlowly(pix []byte, lines, lineStride, n, stride int) {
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

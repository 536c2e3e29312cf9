package images

import (
	"math"

	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// A kernel computes the weights for resizing one dimension of an image, using the same floating-point operations as
// Pillow and PyTorch. Its methods call pixels.MulAdd wherever Pillow's arm64 build uses a fused multiply-add.
// Elsewhere, explicit float64 conversions prevent fusing, which would round differently.
type kernel struct {
	filter pixels.Filter
	size   int // the length of the source image in pixels
	// start is the source coordinate at which the interval to resize begins. The interval is resized to scaledSize
	// pixels, and the output is then cropped to [offset, offset+count).
	start                     float64
	scaledSize, offset, count int

	scale, radius float64 // the width of an output pixel and the filter radius, both in source pixels
	distanceScale float64 // converts a distance in source pixels to the argument of the filter function
}

// filterRadii contains the radius (support) of each filter, before it is widened for downscaling.
var filterRadii = [...]float64{pixels.Nearest: 1, pixels.Bilinear: 1, pixels.Bicubic: 2, pixels.Lanczos: 3, pixels.Box: 0.5, pixels.Hamming: 1}

// newKernels returns the horizontal and vertical resize kernels for r.
func newKernels(r pixels.Resizing) (horizontal, vertical kernel) {
	horizontal = kernel{filter: r.Filter, size: r.Part.Dx(), scaledSize: r.Size.X, offset: r.Window.Min.X, count: r.Window.Dx()}
	vertical = kernel{filter: r.Filter, size: r.Part.Dy(), scaledSize: r.Size.Y, offset: r.Window.Min.Y, count: r.Window.Dy()}
	if a := r.Area; a != (pixels.Area{}) {
		horizontal.setInterval(float64(a.Left), float64(a.Right-a.Left))
		vertical.setInterval(float64(a.Top), float64(a.Bottom-a.Top))
	} else {
		horizontal.setInterval(0, float64(horizontal.size))
		vertical.setInterval(0, float64(vertical.size))
	}
	return horizontal, vertical
}

// setInterval sets the interval of the source image to resize, and derives the scale and filter radius from it.
func (k *kernel) setInterval(start, length float64) {
	k.start = start
	k.scale = length / float64(k.scaledSize)
	k.distanceScale = 1 / max(k.scale, 1)
	k.radius = filterRadii[k.filter] * max(k.scale, 1)
	if k.filter == pixels.Nearest {
		k.radius = 1
	}
}

// sourceRange returns the range [first, end) of source pixels that can affect the output.
func (k *kernel) sourceRange() (first, end int) {
	return max(int(k.start+float64(float64(k.offset)*k.scale)-k.radius), 0),
		min(int(math.Ceil(k.start+float64(float64(k.offset+k.count)*k.scale)+k.radius)), k.size)
}

// maxTaps returns the maximum number of source pixels that contribute to one output pixel.
func (k *kernel) maxTaps() int {
	n := int(math.Ceil(2 * k.radius))
	if k.filter == pixels.Box {
		n++ // rounding can include one more source pixel, which the other filters weight with 0
	}
	return min(n, k.size)
}

// usesSines reports whether the filter uses trigonometric functions. If so, the last bits of Pillow's weights depend
// on the C math library.
func (k *kernel) usesSines() bool { return k.filter == pixels.Lanczos || k.filter == pixels.Hamming }

// taps computes the filter weights for pixel i of the resized image, using buffer as storage. weights[j] applies to
// source pixel first+j. The weights are not normalized, so the caller must divide them by sum.
func (k *kernel) taps(buffer []float64, i int) (first int, weights []float64, sum float64) {
	center := pixels.MulAdd(float64(i)+0.5, k.scale, k.start)
	first = max(int(center-k.radius+0.5), 0)
	weights = buffer[:min(int(center+k.radius+0.5), k.size)-first]
	source := float64(first)
	for j := range weights {
		signed := float64((source - center + 0.5) * k.distanceScale)
		x, w := math.Abs(signed), 0.0
		switch f := k.filter; {
		case f == pixels.Bilinear && x < 1:
			w = 1 - x
		case f == pixels.Bicubic && x < 1:
			w = pixels.MulAdd(pixels.MulAdd(1.5, x, -2.5)*x, x, 1)
		case f == pixels.Bicubic && x < 2:
			w = float64(pixels.MulAdd(pixels.MulAdd(x-5, x, 8), x, -4) * -0.5)
		case f == pixels.Lanczos && x < 3:
			w = lanczos(x)
		case f == pixels.Hamming && x < 1:
			w = hamming(x)
		case f == pixels.Box && -0.5 < signed && signed <= 0.5:
			w = 1
		}
		weights[j] = w
		sum += w
		source++
	}
	return first, weights, sum
}

// lanczos returns sinc(πx)·sinc(πx/3) for x between 0 and 3. It derives the first factor from the second using the
// triple-angle formula.
func lanczos(x float64) float64 {
	t := x * (math.Pi / 3)
	q := sinc(t)
	sin := q * t
	return q * q * (1 - 4.0/3*sin*sin)
}

// hamming evaluates Pillow's Hamming filter for x between 0 and 1. Like Pillow, it uses single-precision constants,
// and returns exactly 1 for x = 0.
func hamming(x float64) float64 {
	if x == 0 {
		return 1
	}
	return sinc(x*math.Pi) * (float64(float32(0.54)) + float64(float32(0.46))*math.Cos(x*math.Pi))
}

// sinc returns sin(t)/t for t between 0 and π. It evaluates the Taylor series, which is faster than calling math.Sin
// and dividing.
func sinc(t float64) float64 {
	const (
		c1  = -1.0 / (2 * 3)
		c2  = -c1 / (4 * 5)
		c3  = -c2 / (6 * 7)
		c4  = -c3 / (8 * 9)
		c5  = -c4 / (10 * 11)
		c6  = -c5 / (12 * 13)
		c7  = -c6 / (14 * 15)
		c8  = -c7 / (16 * 17)
		c9  = -c8 / (18 * 19)
		c10 = -c9 / (20 * 21)
		c11 = -c10 / (22 * 23)
		c12 = -c11 / (24 * 25)
		c13 = -c12 / (26 * 27)
	)
	u := t * t
	v := u * u
	low := c1 + u*c2 + v*(c3+u*c4)
	middle := c5 + u*c6 + v*(c7+u*c8)
	high := c9 + u*c10 + v*(c11+u*c12+v*c13)
	return 1 + u*(low+v*v*(middle+v*v*high))
}

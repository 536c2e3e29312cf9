package pixels

import (
	"math"
	"slices"
	"sync"
)

// Blur convolves src with a Gaussian kernel using reflection padding, like torchvision's gaussian_blur. The kernel
// dimensions must be odd, and the kernel radius must be smaller than the image in each dimension.
//
// PyTorch's summation order depends on the CPU, so a value very close to a rounding tie may differ from torchvision's
// by 1. Blur itself produces identical results on every CPU.
func Blur(dst, src *Image, kernelWidth, kernelHeight int, sigmaX, sigmaY float64) {
	dst.Reset(src.Width, src.Height)
	b := blurrerPool.Get().(*blurrer)
	defer blurrerPool.Put(b)
	b.horizontal = appendGaussianTaps(b.horizontal[:0], kernelWidth/2, sigmaX)
	b.vertical = appendGaussianTaps(b.vertical[:0], kernelHeight/2, sigmaY)
	b.run(dst, src)
}

// blurBlock is the number of values that the vector code convolves at once.
const blurBlock = 96

var blurrerPool = sync.Pool{New: func() any { return new(blurrer) }}

// blurrer holds the kernels and reusable buffers for a separable Gaussian blur.
type blurrer struct {
	horizontal, vertical []tap
	colors               []byte // one line of 3-byte RGB pixels
	values               []float32
}

// A tap is one term of a symmetric convolution kernel: the sum of the two inputs at equal distances from the center,
// multiplied by weight. In a kernel's first tap, both inputs are the center value.
type tap struct {
	before, after int // the offsets of the two inputs in the source buffer
	weight        float32
}

// appendGaussianTaps appends the normalized weights of a Gaussian kernel to taps, leaving their offsets for the
// caller to set. The kernel is truncated at 5 sigma, because the remaining weights sum to at most a few millionths.
func appendGaussianTaps(taps []tap, radius int, sigma float64) []tap {
	taps = append(taps, tap{weight: 0.5})
	sum := 1.0
	for i := 1; i <= radius && float64(i) < 5*sigma; i++ {
		weight := unitGaussian(float64(i) / sigma)
		taps = append(taps, tap{weight: float32(weight)})
		sum += weight + weight
	}
	for i := range taps {
		taps[i].weight = float32(float64(taps[i].weight) / sum)
	}
	return taps
}

// unitGaussian returns exp(-x²/2) for x between 0 and 5. Unlike math.Exp, it produces identical results on every CPU.
// It divides the exponent by 2¹⁶, evaluates a Padé approximant, and squares the result 16 times.
func unitGaussian(x float64) float64 {
	square := float64(x * x) // the conversions prevent fused multiply-adds
	y := (1<<18 - square) / (1<<18 + square)
	for range 16 {
		y = float64(y * y)
	}
	return y
}

// run blurs src into dst. It blurs each line horizontally into a ring buffer, and then combines the buffered lines in
// a vertical pass.
func (b *blurrer) run(dst, src *Image) {
	radius := len(b.vertical) - 1
	lines := 2*radius + 1
	stride := (3*src.Width + blurBlock - 1) / blurBlock * blurBlock
	margin := 3 * (len(b.horizontal) - 1)
	size := (lines+2)*stride + 2*margin
	b.values = slices.Grow(b.values[:0], size)[:size]
	ring := b.values[:lines*stride]
	sums := b.values[lines*stride:][:stride]
	padded := b.values[(lines+1)*stride:]
	clear(padded)
	for i := range b.horizontal {
		b.horizontal[i].before = margin - 3*i
		b.horizontal[i].after = margin + 3*i
	}
	last := src.Height - 1
	next := 0
	for y := range src.Height {
		for ; next <= min(y+radius, last); next++ {
			b.loadPaddedLine(padded, src.Line(next), margin)
			convolve(ring[next%lines*stride:][:stride], padded, b.horizontal)
		}
		for i := range b.vertical {
			b.vertical[i].before = max(y-i, i-y) % lines * stride
			b.vertical[i].after = min(y+i, 2*last-y-i) % lines * stride
		}
		convolve(sums, ring, b.vertical)
		narrow(dst.Line(y), sums)
	}
}

// loadPaddedLine converts the RGB channels of line to floats in dst, and adds margin values of reflection padding on
// each side.
func (b *blurrer) loadPaddedLine(dst []float32, line []byte, margin int) {
	n := len(line) / 4 * 3
	b.colors = slices.Grow(b.colors[:0], n)[:n]
	DropAlpha(b.colors, line)
	widen(dst[margin:], b.colors)
	first, last := margin, margin+n-3
	for i := 3; i <= margin; i += 3 {
		*(*[3]float32)(dst[first-i:]) = [3]float32(dst[first+i:])
		*(*[3]float32)(dst[last+i:]) = [3]float32(dst[last-i:])
	}
}

func widenGeneric(dst []float32, src []byte) {
	for i, v := range src {
		dst[i] = float32(v)
	}
}

func convolveGeneric(dst, src []float32, taps []tap) {
	clear(dst)
	for _, t := range taps {
		before, after := src[t.before:][:len(dst)], src[t.after:][:len(dst)]
		for i := range dst {
			dst[i] += float32(t.weight * (before[i] + after[i])) // the conversion prevents a fused multiply-add
		}
	}
}

// narrowGeneric rounds the RGB float triples in src to bytes, and stores them as 4-byte pixels in dst. It is the
// portable implementation of narrow.
func narrowGeneric(dst []byte, src []float32) {
	for ; len(dst) >= 4; dst, src = dst[4:], src[3:] {
		for c, v := range src[:3] {
			dst[c] = byte(math.RoundToEven(float64(v)))
		}
	}
}

package images

// This file computes the fixed-point weights for resizing an image. A resize has a horizontal and a
// vertical pass, each described by an axis. In a pass, every output pixel is a weighted sum of a few
// neighboring source pixels, and the weights come from an interpolation filter such as bilinear.
//
// There are two ways to compute the weights. axis.set uses a low precision, which is faster to apply.
// axis.setExact reproduces the weights of Pillow or PyTorch bit for bit.

import (
	"math"

	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

const (
	// weightBits is the number of fractional bits in a fixed-point resize weight. Pillow uses the same precision.
	weightBits = 22
	// unitWeight is 1.0 as a fixed-point weight. The weights of one output pixel sum to unitWeight, apart from
	// rounding.
	unitWeight = 1 << weightBits
	// coarseBits is the number of fractional bits that axis.set keeps. Such weights fit in an int16,
	// which halves the number of SIMD multiplications.
	coarseBits = 13
)

// axis contains the weights for resizing one dimension of an image. Output pixel i is the weighted sum
// of n consecutive source pixels, starting at first[i].
type axis struct {
	count   int     // the number of output pixels
	n       int     // the number of weights per output pixel, padded with zeros to a multiple of 4 for SIMD
	first   []int32 // the first source pixel of each output pixel; 0 is the first pixel that the resize reads
	weights []int32 // n weights per output pixel, each with weightBits fractional bits

	// coarse is true if every weight can be converted to an int16 without loss, so that the faster
	// 16-bit SIMD code can be used.
	coarse bool
	// bits is the number of fractional bits in those int16 weights.
	bits int

	// These buffers are kept to avoid allocations.
	taps   []float64 // the unnormalized floating-point weights of one output pixel
	pixels []pixel   // the source line, used by scaleLineGeneric
	pairs  []uint32  // the weights, rearranged for SIMD instructions
}

// reset allocates zeroed weights for count output pixels, each of which reads up to span source pixels.
func (a *axis) reset(count, span int, coarse bool) {
	a.count = count
	a.coarse = coarse
	a.bits = coarseBits
	a.n = roundUpTo4(span)
	a.first = ensureLen(a.first, roundUpTo4(count)) // scaleLine computes four pixels at a time
	a.weights = ensureLen(a.weights, len(a.first)*a.n)
	clear(a.first)
	clear(a.weights)
}

// roundUpTo4 rounds n up to a multiple of 4.
func roundUpTo4(n int) int { return (n + 3) / 4 * 4 }

// weightsOf records the first source pixel of output pixel i, and returns that output pixel's weights
// for the caller to fill in. If flip is true, i counts from the end, which mirrors the image.
func (a *axis) weightsOf(i, first int, flip bool) []int32 {
	if flip {
		i = a.count - 1 - i
	}
	a.first[i] = int32(first)
	return a.weights[i*a.n:][:a.n]
}

// numWeights returns the number of weights that output pixel i needs, ignoring trailing pairs of zeros.
// The result is even and at least 2.
func (a *axis) numWeights(i int) int {
	weights := a.weights[i*a.n:]
	n := a.n
	for n > 2 && weights[n-1] == 0 && weights[n-2] == 0 {
		n -= 2
	}
	return n
}

// set computes the weights of filter f, rounded to coarseBits fractional bits. If flip is true, the
// output is mirrored.
func (a *axis) set(f filter, flip bool) {
	span := int(math.Ceil(2 * f.radius()))
	a.reset(f.count, span, true)
	begin, _ := f.sourceRange()
	f.visitWeights(func(i, first int, weights []float64, sum float64) {
		// Rounding each weight separately could make the total differ from 1. Instead, round the
		// running sum, and store the differences between consecutive rounded sums.
		rounded := a.weightsOf(i, first-begin, flip)
		runningSum := 0.0
		previous := 0
		for k, w := range weights[:min(len(weights), a.n)] {
			runningSum += w
			// The conversion prevents a fused multiply-add, which would round differently.
			fixedPoint := float64(runningSum / sum * (1 << coarseBits))
			current := int(math.Floor(fixedPoint + 0.5))
			rounded[k] = int32(current-previous) << (weightBits - coarseBits)
			previous = current
		}
	})
}

// setExact computes the same weights as Pillow, or as PyTorch if tensor is true. The kernel k describes
// the resize: k.size source pixels are scaled to k.scaledSize pixels, and the output is the k.count of those
// that start at k.offset. If flip is true, the output is mirrored.
//
// It reports whether the weights are certain to match. Some filters call sin, whose last bits differ
// between math libraries, so a weight almost halfway between two integers could round either way.
func (a *axis) setExact(k *kernel, flip, tensor bool) (certain bool) {
	// A rounding error above nearTie counts as almost halfway. The margin is 7e-15 of a weight of 1.0.
	const nearTie = 0.5 - 0x1p-25
	a.reset(k.count, k.maxTaps(), k.filter == pixels.Nearest)
	if k.filter == pixels.Nearest {
		a.setNearest(k, flip, tensor)
		return true
	}
	a.taps = ensureLen(a.taps, a.n+2)
	bits := weightBits
	if tensor {
		bits = a.tensorBits(k)
	}
	begin, _ := k.sourceRange()
	one := float64(int(1) << bits)              // 1.0 at the precision that weights are rounded to
	toStored := int32(1) << (weightBits - bits) // the factor from that precision to the stored precision
	certain = true
	allFitInt16 := true // always stays true for PyTorch's weights
	usesSines := k.usesSines()
	for i := range k.count {
		first, taps, sum := k.taps(a.taps, k.offset+i)
		rounded := a.weightsOf(i, first-begin, flip)
		if sum == 0 {
			// Rounding can make a box filter miss every source pixel. The weights then stay 0.
			continue
		}
		// Any weight after the first a.n would round to 0, so it can be dropped.
		for j, w := range taps[:min(len(taps), a.n)] {
			exact := float64(w / sum * one)
			nearest := int32(exact + math.Copysign(0.5, w)) // round half away from zero
			rounded[j] = toStored * nearest
			allFitInt16 = allFitInt16 && nearest == int32(int16(nearest))
			if usesSines && math.Abs(exact-float64(nearest)) > nearTie {
				certain = false
			}
		}
	}
	if allFitInt16 {
		a.coarse = true
		a.bits = bits
	}
	return certain
}

// tensorBits returns the number of fractional bits in PyTorch's weights. PyTorch uses the highest
// precision at which the largest weight still fits in an int16. It resizes the whole image, so the
// search includes pixels that are cropped from our output.
func (a *axis) tensorBits(k *kernel) int {
	largest := 0.0
	for i := range k.scaledSize {
		_, taps, sum := k.taps(a.taps, i)
		for _, w := range taps {
			if w > largest*sum {
				largest = w / sum
			}
		}
	}
	bits := weightBits
	for math.Round(math.Ldexp(largest, bits)) > math.MaxInt16 {
		bits--
	}
	return bits
}

// setNearest implements setExact for nearest-neighbor interpolation, where each output pixel copies one
// source pixel. Pillow and PyTorch choose that pixel differently.
func (a *axis) setNearest(k *kernel, flip, tensor bool) {
	begin, end := k.sourceRange()
	// Pillow maps the center of each output pixel to the source by adding the scale repeatedly.
	// A multiplication would round differently.
	center := k.start + float64(k.scale/2)
	for range k.offset {
		center += k.scale
	}
	for i := range k.count {
		nearest := int(center)
		if tensor {
			// PyTorch maps the left edge of the output pixel instead, and computes in float32.
			scale := float32(k.size) / float32(k.scaledSize)
			nearest = int(float32(k.offset+i) * scale)
		}
		first := clamp(nearest-begin, end-begin)
		weights := a.weightsOf(i, first, flip)
		weights[0] = unitWeight
		center += k.scale
	}
}

package images

import (
	"math"

	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

const (
	// The weights of a sum are whole together, but for rounding. Pillow's have as many bits.
	shift = 22
	whole = 1 << shift
	// A Decoder's weights have only coarseBits, which saves half of the vector multiplications.
	coarseBits = 13
)

// axis scales one dimension of an image. Pixel i of the result is the weighted sum
// of n source pixels from first[i] on. For speed, n is a multiple of 4: the
// additional weights are 0.
type axis struct {
	count, n int
	first    []int32 // counted from the first of the filter's sources
	weights  []int32 // n for each pixel
	coarse   bool    // whether each weight is an int16 with bits binary places
	bits     int     // coarseBits, unless coarse weights have others

	taps   []float64 // the weights of one pixel before rounding
	pixels []pixel   // the line that scaleLineSlowly scales
	pairs  []uint32  // the weights for vector instructions
}

// reset makes room for the weights of count pixels, each with up to span sources.
func (a *axis) reset(count, span int, coarse bool) {
	a.count = count
	a.coarse = coarse
	a.bits = coarseBits
	a.n = (span + 3) / 4 * 4
	a.first = resized(a.first, (count+3)/4*4) // scaleLine computes four pixels at a time
	a.weights = resized(a.weights, len(a.first)*a.n)
	clear(a.first)
	clear(a.weights)
}

// weightsOf returns the weights of pixel i for the caller to set, and notes its first source.
func (a *axis) weightsOf(i, first int, flip bool) []int32 {
	if flip {
		i = a.count - 1 - i
	}
	a.first[i] = int32(first)
	return a.weights[i*a.n:][:a.n]
}

// used returns an even number of weights of pixel i after which all are 0.
func (a *axis) used(i int) int {
	n, weights := a.n, a.weights[i*a.n:]
	for n > 2 && weights[n-1] == 0 && weights[n-2] == 0 {
		n -= 2
	}
	return n
}

// set computes the coarse weights of a filter. If flip is set, the result is mirrored.
func (a *axis) set(f filter, flip bool) {
	a.reset(f.count, int(math.Ceil(2*f.reach())), true)
	begin, _ := f.sources()
	f.weights(func(i, first int, weights []float64, sum float64) {
		// Round the running sum, not each weight, so that the total is exact.
		rounded := a.weightsOf(i, first-begin, flip)
		part, before := 0.0, 0
		for k, w := range weights[:min(len(weights), a.n)] {
			part += w
			after := int(math.Floor(float64(part/sum*(1<<coarseBits)) + 0.5))
			rounded[k], before = int32(after-before)<<(shift-coarseBits), after
		}
	})
}

// setExact is set with the weights of Pillow, or of PyTorch if tensor is set. It reports false if a
// weight is so close to a tie that the last bits of a sine decide how it rounds.
func (a *axis) setExact(k *kernel, flip, tensor bool) (certain bool) {
	const nearTie = 0.5 - 0x1p-25 // the margin is 7e-15 of a whole weight
	a.reset(k.count, k.span(), k.filter == pixels.Nearest)
	if k.filter == pixels.Nearest {
		a.setNearest(k, flip, tensor)
		return true
	}
	a.taps = resized(a.taps, a.n+2)
	bits := shift
	if tensor {
		bits = a.tensorBits(k)
	}
	begin, _ := k.sources()
	one, step := float64(int(1)<<bits), int32(1)<<(shift-bits)
	certain = true
	coarse := true // as PyTorch's weights are
	sines := k.usesSines()
	for i := range k.count {
		first, taps, sum := k.taps(a.taps, k.offset+i)
		rounded := a.weightsOf(i, first-begin, flip)
		if sum == 0 { // rounding has left a box without sources
			continue
		}
		for j, w := range taps[:min(len(taps), a.n)] { // a further one would round to 0
			exact := float64(w / sum * one)
			nearest := int32(exact + math.Copysign(0.5, w))
			rounded[j] = step * nearest
			coarse = coarse && nearest == int32(int16(nearest))
			if sines && math.Abs(exact-float64(nearest)) > nearTie {
				certain = false
			}
		}
	}
	if coarse {
		a.coarse = true
		a.bits = bits
	}
	return certain
}

// tensorBits returns the precision of PyTorch's weights: the largest of all pixels, even outside
// the window, must fit into an int16.
func (a *axis) tensorBits(k *kernel) int {
	largest := 0.0
	for i := range k.scaled {
		_, taps, sum := k.taps(a.taps, i)
		for _, w := range taps {
			if w > largest*sum {
				largest = w / sum
			}
		}
	}
	bits := shift
	for math.Round(math.Ldexp(largest, bits)) > math.MaxInt16 {
		bits--
	}
	return bits
}

// setNearest is setExact for Nearest. Pillow adds up steps from the center of the first pixel.
// PyTorch multiplies the left edge of each pixel in float32.
func (a *axis) setNearest(k *kernel, flip, tensor bool) {
	begin, end := k.sources()
	at := k.start + float64(k.scale/2)
	for range k.offset {
		at += k.scale
	}
	for i := range k.count {
		nearest := int(at)
		if tensor {
			nearest = int(float32(k.offset+i) * (float32(k.size) / float32(k.scaled)))
		}
		a.weightsOf(i, clamp(nearest-begin, end-begin), flip)[0] = whole
		at += k.scale
	}
}

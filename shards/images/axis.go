package images

import "math"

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
	coarse   bool    // whether the weights have only coarseBits

	taps   []float64 // the weights of one pixel before rounding
	pixels []pixel   // the line that scaleLineSlowly scales
	pairs  []uint32  // the weights for vector instructions
}

// reset makes room for the weights of a filter.
func (a *axis) reset(f filter, coarse bool) {
	a.count = f.count
	a.coarse = coarse
	a.n = (int(math.Ceil(2*f.reach())) + 3) / 4 * 4
	a.first = resized(a.first, (f.count+3)/4*4) // scaleLine computes four pixels at a time
	a.weights = resized(a.weights, len(a.first)*a.n)
	clear(a.first)
	clear(a.weights)
}

// place returns the weights of pixel i for the caller to set, and notes its first source.
func (a *axis) place(i, first int, flip bool) []int32 {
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
	a.reset(f, true)
	begin, _ := f.sources()
	f.weights(func(i, first int, weights []float64, sum float64) {
		// Round the running sum, not each weight, so that the total is exact.
		rounded := a.place(i, first-begin, flip)
		part, before := 0.0, 0
		for k, w := range weights[:min(len(weights), a.n)] {
			part += w
			after := int(math.Floor(part/sum*(1<<coarseBits) + 0.5))
			rounded[k], before = int32(after-before)<<(shift-coarseBits), after
		}
	})
}

// setExact is set with the weights of Pillow, or of PyTorch if tensor is set. The filter must
// cover whole pixels.
func (a *axis) setExact(f filter, flip, tensor bool) {
	a.reset(f, f.kind == Nearest)
	if f.kind == Nearest {
		a.setNearest(f, flip, tensor)
		return
	}
	k := f.kernel()
	a.taps = resized(a.taps, a.n+2)
	bits := shift
	if tensor {
		bits = a.tensorBits(&k, f.scaled)
	}
	begin, _ := f.sources()
	one, step := float64(int(1)<<bits), int32(1)<<(shift-bits)
	for i := range f.count {
		first, taps, sum := k.taps(a.taps, f.offset+i)
		rounded := a.place(i, first-begin, flip)
		for j, w := range taps[:min(len(taps), a.n)] { // a further one would round to 0
			rounded[j] = step * int32(float64(w/sum*one)+math.Copysign(0.5, w))
		}
	}
}

// tensorBits returns the precision of PyTorch's weights: the largest of all n pixels, even outside
// the window, must fit into an int16.
func (a *axis) tensorBits(k *kernel, n int) int {
	largest := 0.0
	for i := range n {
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
func (a *axis) setNearest(f filter, flip, tensor bool) {
	begin, end := f.sources()
	step := f.size / float64(f.scaled)
	at := step / 2
	for range f.offset {
		at += step
	}
	for i := range f.count {
		nearest := int(at)
		if tensor {
			nearest = int(float32(f.offset+i) * (float32(f.size) / float32(f.scaled)))
		}
		a.place(i, clamp(nearest-begin, end-begin), flip)[0] = whole
		at += step
	}
}

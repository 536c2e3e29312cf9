package images

import (
	"encoding/binary"
	"image"
	"math"
	"slices"
)

// The weights of a sum are whole together.
const (
	shift = 13
	whole = 1 << shift
)

// readLine returns the pixels of an image from (x, y) to the right, and any bytes after
// them. A pixel has 4 bytes: red, green, blue, and alpha. readLine may
// use buffer, which has room for the pixels to read.
type readLine func(buffer []byte, x, y int) []byte

// axis scales one dimension of an image. Pixel i of the result is the weighted sum
// of n source pixels from first[i] on. For speed, n is a multiple of 4: the
// additional weights are 0.
type axis struct {
	n       int
	first   []int32
	weights []int16 // n for each pixel; their sum is whole

	pixels []pixel  // the line that scaleLineSlowly scales
	wide   []uint32 // the weights for vector instructions
}

// set computes the weights of a filter. The pixels in first count from the first of its sources.
// If flip is set, the result is mirrored.
func (a *axis) set(f filter, flip bool) {
	a.n = (int(math.Ceil(2*f.reach())) + 3) / 4 * 4
	a.first = resized(a.first, (f.count+3)/4*4) // scaleLine computes four pixels at a time
	a.weights = resized(a.weights, len(a.first)*a.n)
	clear(a.first)
	clear(a.weights)
	begin, _ := f.sources()
	f.weights(func(i, first int, weights []float64, sum float64) {
		if flip {
			i = f.count - 1 - i
		}
		// Round the running sum, not each weight, so that the total is exact.
		part, before := 0.0, 0
		for k, w := range weights[:min(len(weights), a.n)] {
			part += w
			after := int(math.Floor(part/sum*whole + 0.5))
			a.weights[i*a.n+k], before = int16(after-before), after
		}
		a.first[i] = int32(first - begin)
	})
}

// scaler scales images. It reuses its memory.
type scaler struct {
	storer
	x, y  axis
	in    []byte // a line of the source
	lines []byte // the last lines of the source, scaled to the width of the result
	out   []byte // a line of the result
}

// scale scales a part of an image and stores it in dst. The image that read returns is
// smaller than the one that has the part, by the factor reduced.
func (s *scaler) scale(dst []byte, read readLine, part image.Rectangle, reduced int, to target) {
	s.begin(to)
	if !to.resamples(part) && !to.flip {
		s.in = resized(s.in, 4*to.width)
		for y := range to.height {
			s.store(dst, y, read(s.in, part.Min.X+to.offset.X, part.Min.Y+to.offset.Y+y))
		}
		return
	}
	blend := to.blendsAlpha(part)
	if blend {
		read = premultiplied(read)
	}
	across, down := to.filters(part, reduced)
	s.x.set(across, to.flip)
	s.x.widen()
	s.y.set(down, false)
	part = to.sources(part, reduced)
	stride := (to.width + 7) / 8 * 32 // whole vectors
	s.in = resized(s.in, 4*(part.Dx()+s.x.n))
	s.lines = resized(s.lines, stride*(16+s.y.n)) // few, so that they stay in the cache
	s.out = resized(s.out, stride)
	begin, end := 0, 0 // the lines that s.lines has
	for y, first := range s.y.first[:to.height] {
		first, weights := int(first), s.y.weights[y*s.y.n:][:s.y.n]
		for n := len(weights); weights[n-1] == 0 && weights[n-2] == 0; n -= 2 {
			weights = weights[:n-2]
		}
		if first >= end {
			begin, end = first, first
		} else if (first+s.y.n-begin)*stride > len(s.lines) {
			copy(s.lines, s.lines[(first-begin)*stride:(end-begin)*stride])
			begin = first
		}
		for ; end < min(first+len(weights), part.Dy()); end++ {
			line := read(s.in[:4*part.Dx()], part.Min.X, part.Min.Y+end)
			if cap(line) < len(s.in) { // scaleLine reads a few pixels more
				copy(s.in, line)
				line = s.in
			}
			scaleLine(s.lines[(end-begin)*stride:][:stride], line[:len(s.in)], &s.x)
		}
		if sumLines(s.out, s.lines[(first-begin)*stride:], weights); blend {
			divide(s.out, 1)
		}
		s.store(dst, y, s.out)
	}
}

// Without vector instructions, a number holds two values of 32 bits, so that one multiplication
// applies a weight to both.
const (
	pair     = 1 | 1<<32
	lowBits  = 255 * pair
	rounding = whole / 2 * pair
	overflow = ^((256*whole - 1) * pair) // the bits of a sum that is no byte
)

type pixel struct{ redBlue, greenAlpha int64 }

// limited limits two sums, so that they are bytes once they are divided by whole.
func limited(v int64) int64 {
	low := int64(int32(v))
	return min(max(low, 0), 255*whole) | min(max((v-low)>>32, 0), 255*whole)<<32
}

// scaleLineSlowly is scaleLine without vector instructions.
func scaleLineSlowly(dst, src []byte, a *axis) {
	a.pixels = resized(a.pixels, len(src)/4)
	pixels, weights, n := a.pixels, a.weights, a.n
	for i := range pixels {
		v := int64(binary.LittleEndian.Uint32(src[4*i : 4*i+4 : 4*i+4]))
		v |= v << 16
		pixels[i] = pixel{v & lowBits, v >> 8 & lowBits}
	}
	for i, first := range a.first {
		var rb, ga int64 = rounding, rounding
		for k, at := i*n, int(first); k < (i+1)*n; k, at = k+4, at+4 {
			w, p := weights[k:k+4:k+4], pixels[at:at+4:at+4]
			rb, ga = rb+int64(w[0])*p[0].redBlue, ga+int64(w[0])*p[0].greenAlpha
			rb, ga = rb+int64(w[1])*p[1].redBlue, ga+int64(w[1])*p[1].greenAlpha
			rb, ga = rb+int64(w[2])*p[2].redBlue, ga+int64(w[2])*p[2].greenAlpha
			rb, ga = rb+int64(w[3])*p[3].redBlue, ga+int64(w[3])*p[3].greenAlpha
		}
		if (rb|ga)&overflow != 0 {
			rb, ga = limited(rb), limited(ga)
		}
		v := rb>>shift&lowBits | ga>>shift&lowBits<<8
		binary.LittleEndian.PutUint32(dst[4*i:4*i+4:4*i+4], uint32(v|v>>16))
	}
}

// sumLinesSlowly is sumLines without vector instructions. It computes two pixels at a time.
func sumLinesSlowly(dst, lines []byte, weights []int16) {
	for x := 0; x < len(dst); x += 8 {
		var r, g, b, a int64 = rounding, rounding, rounding, rounding
		at := x
		for _, weight := range weights {
			w, v := int64(weight), int64(binary.LittleEndian.Uint64(lines[at:at+8:at+8]))
			r, g, b, a = r+w*(v&lowBits), g+w*(v>>8&lowBits), b+w*(v>>16&lowBits), a+w*(v>>24&lowBits)
			at += len(dst)
		}
		if (r|g|b|a)&overflow != 0 {
			r, g, b, a = limited(r), limited(g), limited(b), limited(a)
		}
		binary.LittleEndian.PutUint64(dst[x:], uint64(r>>shift&lowBits|g>>shift&lowBits<<8|b>>shift&lowBits<<16|a>>shift&lowBits<<24))
	}
}

// resized returns a slice of n elements of any value. It reuses s if it is large
// enough.
func resized[E any](s []E, n int) []E { return slices.Grow(s[:0], n)[:n] }

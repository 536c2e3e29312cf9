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

	wide []uint32 // the weights for vector instructions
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
	if part.Size() == to.resizedTo() && !to.flip {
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

// A sum is a weighted sum of pixels. Each number has two channels of 32 bits, so that one
// multiplication applies a weight to both.
type sum struct{ redBlue, greenAlpha int64 }

const (
	pair    = 1 | 1<<32
	lowBits = 255 * pair
)

// plus adds the first pixel of a line.
func (s sum) plus(weight int16, line []byte) sum {
	v := int64(binary.LittleEndian.Uint32(line))
	v |= v << 16
	return sum{s.redBlue + int64(weight)*(v&lowBits), s.greenAlpha + int64(weight)*(v>>8&lowBits)}
}

// put stores the pixel.
func (s sum) put(line []byte) {
	v := rounded(s.redBlue) | rounded(s.greenAlpha)<<8
	binary.LittleEndian.PutUint32(line, uint32(v|v>>16))
}

// rounded divides two channels by whole, and limits them to 8 bits.
func rounded(v int64) int64 {
	if v += whole / 2 * pair; v&^((256*whole-1)*pair) == 0 {
		return v >> shift & lowBits
	}
	low := int64(int32(v))
	return min(max(low>>shift, 0), 255) | min(max((v-low)>>(32+shift), 0), 255)<<32
}

// scaleLineSlowly is scaleLine without vector instructions.
func scaleLineSlowly(dst, src []byte, a *axis) {
	weights := a.weights
	for i, first := range a.first {
		s, src := sum{}, src[4*first:]
		for k := 0; k < a.n; k += 4 {
			w, v := (*[4]int16)(weights), (*[16]byte)(src[4*k:])
			s = s.plus(w[0], v[:]).plus(w[1], v[4:]).plus(w[2], v[8:]).plus(w[3], v[12:])
			weights = weights[4:]
		}
		s.put(dst[4*i:])
	}
}

// sumLinesSlowly is sumLines without vector instructions.
func sumLinesSlowly(dst, lines []byte, weights []int16) {
	stride := len(dst)
	for x := 0; x < stride; x += 4 {
		var s sum
		for k, w := range weights {
			s = s.plus(w, lines[k*stride+x:])
		}
		s.put(dst[x:])
	}
}

// resized returns a slice of n elements of any value. It reuses s if it is large
// enough.
func resized[E any](s []E, n int) []E { return slices.Grow(s[:0], n)[:n] }

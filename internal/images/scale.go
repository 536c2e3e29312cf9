package images

import (
	"encoding/binary"
	"image"
	"slices"
)

// A lineReader returns len(buffer)/4 RGBA pixels from line y of an image, starting at column x. It may store them in
// buffer, or return a slice of other memory. The result may be longer than requested.
type lineReader func(buffer []byte, x, y int) []byte

// scaler resizes images, reusing its buffers from one image to the next.
type scaler struct {
	lineWriter
	x, y       axis
	in         []byte // one line of the source image
	lines      []byte // a sliding window of input lines for the vertical pass
	out        []byte // one line of the output image
	sourceCopy []byte // a copy of the source pixels, for applying an EXIF orientation
}

// scale resizes a region of an image as described by out, and writes the result to dst. region is in full-resolution
// coordinates, whereas read returns lines that the decoder has already shrunk by the factor downscale.
func (s *scaler) scale(dst []byte, read lineReader, region image.Rectangle, downscale int, out target) {
	s.begin(out)
	if !out.needsResampling(region) && !out.flip {
		s.in = ensureLen(s.in, 4*out.width)
		for y := range out.height {
			s.writeLine(dst, y, read(s.in, region.Min.X+out.offset.X, region.Min.Y+out.offset.Y+y))
		}
		return
	}
	blend := out.needsPremultiply(region)
	if blend {
		read = withPremultipliedAlpha(read)
	}
	horizontal, vertical := out.filters(region, downscale)
	s.x.set(horizontal, out.flip)
	s.y.set(vertical, false)
	s.resample(read, out.sourceRegion(region, downscale), false, func(y int, line []byte) {
		if blend {
			unpremultiply(line)
		}
		s.writeLine(dst, y, line)
	})
}

// resample resizes a region of an image using the horizontal weights s.x and the vertical weights s.y, and calls
// write for each output line. If heightFirst is true, the vertical pass runs first. The order matters, because values
// are rounded to 8 bits between the passes.
func (s *scaler) resample(read lineReader, region image.Rectangle, heightFirst bool, write func(y int, line []byte)) {
	s.x.prepareHorizontal()
	s.y.prepareVertical()
	s.in = ensureLen(s.in, paddedLineSize(region.Dx()+s.x.n))
	s.out = ensureLen(s.out, paddedLineSize(s.x.count))
	stride := len(s.out)
	if heightFirst {
		stride = paddedLineSize(region.Dx())
	}
	s.lines = ensureLen(s.lines, stride*(16+s.y.n)) // small enough to stay in the CPU cache
	begin, end := 0, 0                              // the range of source lines in s.lines
	for y, first := range s.y.first[:s.y.count] {
		first, n := int(first), s.y.numWeights(y)
		if first >= end {
			begin, end = first, first
		} else if (first+s.y.n-begin)*stride > len(s.lines) {
			copy(s.lines, s.lines[(first-begin)*stride:(end-begin)*stride])
			begin = first
		}
		for ; end < min(first+n, region.Dy()); end++ {
			line := read(s.in[:4*region.Dx()], region.Min.X, region.Min.Y+end)
			kept := s.lines[(end-begin)*stride:][:stride]
			if heightFirst {
				copy(kept, line)
				continue
			}
			if cap(line) < len(s.in) { // scaleLine reads a few pixels past the end
				copy(s.in, line)
				line = s.in
			}
			scaleLine(kept, line[:len(s.in)], &s.x)
		}
		lines := s.lines[(first-begin)*stride:][:n*stride]
		if heightFirst {
			sumLines(s.in[:stride], lines, &s.y, y)
			scaleLine(s.out, s.in, &s.x)
		} else {
			sumLines(s.out, lines, &s.y, y)
		}
		write(y, s.out)
	}
}

// paddedLineSize returns the size in bytes of n RGBA pixels, rounded up to a whole number of 32-byte SIMD vectors.
func paddedLineSize(n int) int { return (n + 7) / 8 * 32 }

// The portable code packs two 32-bit values into an int64, so that one multiplication applies a weight to both.
const (
	pair     = 1 | 1<<32
	lowBits  = 255 * pair
	rounding = unitWeight / 2 * pair
	overflow = ^((256*unitWeight - 1) * pair) // bits that are set only if a sum is outside the range of a byte
)

type pixel struct{ redBlue, greenAlpha int64 }

// clampPair clamps each of the two 32-bit fixed-point values packed in v to the range 0 to 255.
func clampPair(v int64) int64 {
	low := int64(int32(v))
	return min(max(low, 0), 255*unitWeight) | min(max((v-low)>>32, 0), 255*unitWeight)<<32
}

// scaleLineGeneric is the portable (non-SIMD) implementation of scaleLine.
func scaleLineGeneric(dst, src []byte, a *axis) {
	a.pixels = ensureLen(a.pixels, len(src)/4)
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
			rb, ga = clampPair(rb), clampPair(ga)
		}
		v := rb>>weightBits&lowBits | ga>>weightBits&lowBits<<8
		binary.LittleEndian.PutUint32(dst[4*i:4*i+4:4*i+4], uint32(v|v>>16))
	}
}

// sumLinesGeneric is the portable implementation of sumLines. It computes two pixels at a time.
func sumLinesGeneric(dst, lines []byte, vertical *axis, y int) {
	weights := vertical.weights[y*vertical.n:][:len(lines)/len(dst)]
	for x := 0; x < len(dst); x += 8 {
		var r, g, b, a int64 = rounding, rounding, rounding, rounding
		at := x
		for _, weight := range weights {
			w, v := int64(weight), int64(binary.LittleEndian.Uint64(lines[at:at+8:at+8]))
			r, g, b, a = r+w*(v&lowBits), g+w*(v>>8&lowBits), b+w*(v>>16&lowBits), a+w*(v>>24&lowBits)
			at += len(dst)
		}
		if (r|g|b|a)&overflow != 0 {
			r, g, b, a = clampPair(r), clampPair(g), clampPair(b), clampPair(a)
		}
		binary.LittleEndian.PutUint64(dst[x:], uint64(r>>weightBits&lowBits|g>>weightBits&lowBits<<8|b>>weightBits&lowBits<<16|a>>weightBits&lowBits<<24))
	}
}

// ensureLen returns a slice of length n with unspecified contents. It reuses the memory of s if its capacity is
// sufficient.
func ensureLen[E any](s []E, n int) []E { return slices.Grow(s[:0], n)[:n] }

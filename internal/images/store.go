package images

import (
	"encoding/binary"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/float16"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// normPeriod is the number of values after which the normalization coefficients repeat. It is a multiple of every
// channel count (1, 3 and 4), and of the SIMD vector length.
const normPeriod = 24

// norm contains the coefficients for normalizing a line of pixels. The value v at index i becomes
// factor[i%normPeriod]*v + addend[i%normPeriod].
type norm struct{ factor, addend [normPeriod]float32 }

// apply normalizes the value at index i of a line.
func (n *norm) apply(value byte, i int) float32 {
	k := uint(i) % normPeriod
	return float32(float32(value)*n.factor[k]) + n.addend[k] // the conversion prevents a fused multiply-add
}

// lineWriter converts lines of RGBA pixels to the layout and element type of the output image. It can be reused for
// many images.
type lineWriter struct {
	typ           batch.Type
	planes, depth int // the number of output planes, and the number of interleaved channels per plane
	width, height int
	norms         [4]norm // the normalization coefficients for each plane
	values        []byte  // scratch space for one line of one plane, before type conversion
}

// begin prepares s to write an image with the size, layout, type and normalization in out.
func (s *lineWriter) begin(out target) {
	s.typ, s.width, s.height = out.typ, out.width, out.height
	s.planes, s.depth = 1, out.mode.channels()
	if out.planar {
		s.planes, s.depth = s.depth, 1
	}
	if s.typ.Size() < 2 {
		return
	}
	s.values = ensureLen(s.values, s.width*s.depth)
	for plane := range s.planes {
		n := &s.norms[plane]
		for i := range normPeriod {
			n.factor[i], n.addend[i] = out.normCoefficients(plane+i%s.depth, 255)
		}
	}
}

// writeLine converts a line of RGBA pixels to the output format, and writes it to line y of the image dst.
func (s *lineWriter) writeLine(dst []byte, y int, line []byte) {
	size := max(1, s.typ.Size())
	n := s.width * s.depth * size
	for plane := range s.planes {
		dst := dst[(plane*s.height+y)*n:][:n]
		values := dst
		if size > 1 {
			values = s.values
		}
		switch s.depth {
		case 1:
			pixels.PickChannel(values, line[:4*s.width], plane)
		case 3:
			pixels.DropAlpha(values, line[:4*s.width])
		default:
			copy(values, line)
		}
		if size > 1 {
			normalize(dst, values, &s.norms[plane], s.typ)
		}
	}
}

// normalizeGeneric is the portable implementation of normalize. It processes only values[first:].
func normalizeGeneric(dst, values []byte, n *norm, t batch.Type, first int) {
	if t == batch.Float32 { // a loop without calls keeps its variables in registers
		for i := first; i < len(values); i++ {
			binary.NativeEndian.PutUint32(dst[4*i:4*i+4:4*i+4], math.Float32bits(n.apply(values[i], i)))
		}
		return
	}
	for i := first; i < len(values); i++ {
		putValue(dst, i, n.apply(values[i], i), t)
	}
}

// putValue converts v to type t, and stores it as element i of dst. t must be Float32, BFloat16, Float16 or Uint16.
func putValue(dst []byte, i int, v float32, t batch.Type) {
	switch bits := math.Float32bits(v); t {
	case batch.Float32:
		binary.NativeEndian.PutUint32(dst[4*i:], bits)
	case batch.BFloat16: // ties round to even
		binary.NativeEndian.PutUint16(dst[2*i:], uint16((bits+0x7fff+bits>>16&1)>>16))
	case batch.Float16:
		binary.NativeEndian.PutUint16(dst[2*i:], float16.FromFloat32Bits(bits))
	default:
		binary.NativeEndian.PutUint16(dst[2*i:], uint16(v))
	}
}

package images

import (
	"encoding/binary"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

// period is a multiple of all numbers of channels, and of the values in a vector.
const period = 24

// norm makes value i of a line factor[i%period]*value + addend[i%period].
type norm struct{ factor, addend [period]float32 }

// of returns what value i of a line becomes.
func (n *norm) of(value byte, i int) float32 {
	k := uint(i) % period
	return float32(float32(value)*n.factor[k]) + n.addend[k] // the conversion forbids a fused operation
}

// storer writes lines of pixels to the result, in its layout and type. It reuses its memory.
type storer struct {
	typ           batch.Type
	planes, depth int // the number of planes, and the channels in each
	width, height int
	norms         [4]norm // by plane
	values        []byte  // of a line in a plane
}

// begin prepares for an image.
func (s *storer) begin(to target) {
	s.typ, s.width, s.height = to.typ, to.width, to.height
	if s.planes, s.depth = 1, to.mode.channels(); to.planar {
		s.planes, s.depth = s.depth, 1
	}
	if s.typ.Size() < 2 {
		return
	}
	s.values = resized(s.values, s.width*s.depth)
	for plane := range s.planes {
		n := &s.norms[plane]
		for i := range period {
			n.factor[i], n.addend[i] = to.norm(plane+i%s.depth, 255)
		}
	}
}

// store writes line y to dst.
func (s *storer) store(dst []byte, y int, line []byte) {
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

// normalizeSlowly is normalize without vector instructions, for the values from first on.
func normalizeSlowly(dst, values []byte, n *norm, t batch.Type, first int) {
	if t == batch.Float32 { // a loop without calls keeps its variables in registers
		for i := first; i < len(values); i++ {
			binary.NativeEndian.PutUint32(dst[4*i:4*i+4:4*i+4], math.Float32bits(n.of(values[i], i)))
		}
		return
	}
	for i := first; i < len(values); i++ {
		putValue(dst, i, n.of(values[i], i), t)
	}
}

// putValue sets value i of dst, which has one of the wide pixelTypes.
func putValue(dst []byte, i int, v float32, t batch.Type) {
	switch bits := math.Float32bits(v); t {
	case batch.Float32:
		binary.NativeEndian.PutUint32(dst[4*i:], bits)
	case batch.BFloat16: // ties round to even
		binary.NativeEndian.PutUint16(dst[2*i:], uint16((bits+0x7fff+bits>>16&1)>>16))
	case batch.Float16:
		binary.NativeEndian.PutUint16(dst[2*i:], toFloat16(bits))
	default:
		binary.NativeEndian.PutUint16(dst[2*i:], uint16(v))
	}
}

// toFloat16 rounds the bits of a float32 to the nearest float16.
func toFloat16(bits uint32) uint16 {
	const infinity = 0x7c00
	sign, abs := uint16(bits>>16&0x8000), bits&^(1<<31)
	if v := math.Float32frombits(abs); v < 0x1p-14 { // subnormal
		return sign | uint16(math.RoundToEven(float64(v)*0x1p24))
	}
	return sign | uint16(min((abs+0xfff+abs>>13&1)>>13-(127-15)<<10, infinity))
}

package images

import (
	"encoding/binary"
	"image"
	"math"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// A pixelReader16 returns the 16-bit red, green, blue and alpha values of the pixel at a point.
type pixelReader16 func(image.Point) [4]uint32

// newPixelReader16 returns a function that reads the pixels of m, or nil if m does not have 16 bits per channel.
func newPixelReader16(m image.Image) pixelReader16 {
	colors := func(pix []byte, stride int) pixelReader16 {
		return func(p image.Point) [4]uint32 {
			v := binary.BigEndian.Uint64(pix[p.Y*stride+8*p.X:])
			return [4]uint32{uint32(v >> 48), uint32(v >> 32 & 0xffff), uint32(v >> 16 & 0xffff), uint32(v & 0xffff)}
		}
	}
	switch m := m.(type) {
	case *image.Gray16:
		return func(p image.Point) [4]uint32 {
			v := uint32(binary.BigEndian.Uint16(m.Pix[p.Y*m.Stride+2*p.X:]))
			return [4]uint32{v, v, v, math.MaxUint16}
		}
	case *image.RGBA64:
		return colors(m.Pix, m.Stride)
	case premultiplied16:
		read := colors(m.Pix, m.Stride)
		return func(p image.Point) [4]uint32 {
			v := read(p)
			if v[3] == 0 {
				return [4]uint32{}
			}
			for c := range 3 {
				v[c] = min(v[c]*math.MaxUint16/v[3], math.MaxUint16)
			}
			return v
		}
	case *image.NRGBA64:
		return colors(m.Pix, m.Stride)
	}
	return nil
}

// resize16 resizes a region of a 16-bit image without reducing its bit depth, and writes the result to dst. It also
// applies the EXIF orientation of s. Like Pillow, it rounds after each of the two resize passes.
func resize16(dst []byte, read pixelReader16, s source, region image.Rectangle, out target) error {
	const white = math.MaxUint16
	horizontal, vertical := out.filters(region, 1)
	used, channels, blend := out.sourceRegion(region, 1), out.mode.channels(), out.needsPremultiply(region)
	// Transpose the image, so that both passes compute weighted sums of whole lines.
	values := channels * (used.Dx()*used.Dy() + 2*out.width*used.Dy() + out.width*out.height) // in all passes
	done, err := memory.Reserve(2*int64(values), 0)
	if err != nil {
		return s.wrapMemoryError(err)
	}
	defer done()
	columns := make([]uint16, 0, used.Dx()*used.Dy()*channels)
	for x := used.Min.X; x < used.Max.X; x++ {
		for y := used.Min.Y; y < used.Max.Y; y++ {
			p := read(s.orientation.storedPoint(image.Pt(x, y), s.size))
			if channels == 1 {
				p[0] = luma(p[0], p[1], p[2])
			}
			for c, v := range p[:channels] {
				if blend && c < 3 {
					v = (v*p[3] + white/2) / white
				}
				columns = append(columns, uint16(v))
			}
		}
	}
	narrow := transpose16(resampleLines16(columns, used.Dy()*channels, horizontal), used.Dy(), channels)
	pixels := resampleLines16(narrow, out.width*channels, vertical)
	for c := range channels {
		factor, addend := out.normCoefficients(c, white)
		for i := range out.width * out.height {
			p := pixels[i*channels:]
			v := uint32(p[c])
			if blend && c < 3 && p[3] > 0 {
				v = min(v*white/uint32(p[3]), white)
			}
			if out.flip {
				i += out.width - 1 - i%out.width*2
			}
			at := i*channels + c
			if out.planar {
				at = c*out.width*out.height + i
			}
			putValue(dst, at, float32(float32(v)*factor)+addend, out.typ)
		}
	}
	return nil
}

// resampleLines16 resizes a 16-bit image vertically with filter f, and returns the output lines. Each line contains
// n values. The input must start at the first line that f reads (see filter.sourceRange).
func resampleLines16(lines []uint16, n int, f filter) []uint16 {
	out, sums := make([]uint16, 0, n*f.count), make([]float64, n)
	begin, _ := f.sourceRange()
	f.visitWeights(func(_, first int, weights []float64, sum float64) {
		clear(sums)
		for k, w := range weights {
			w /= sum
			for i, v := range lines[(first-begin+k)*n:][:n] {
				sums[i] += float64(w * float64(v))
			}
		}
		for _, v := range sums {
			out = append(out, uint16(clamp(int(v+0.5), 1<<16)))
		}
	})
	return out
}

// transpose16 returns a copy of a 16-bit image with its rows and columns swapped.
func transpose16(values []uint16, width, channels int) []uint16 {
	out := make([]uint16, 0, len(values))
	for x := range width {
		for at := x * channels; at < len(values); at += width * channels {
			out = append(out, values[at:at+channels]...)
		}
	}
	return out
}

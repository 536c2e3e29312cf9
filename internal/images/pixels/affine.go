package pixels

import (
	"encoding/binary"
	"image"
	"math"
)

// In this file, explicit float64 conversions prevent fused multiply-adds, which would round differently. MulAdd is
// used wherever Pillow's arm64 build does fuse them.

// Affine applies an affine transform, like Pillow's Image.transform. The point (x, y) of dst is sampled from src at
// (m[0]*x + m[1]*y + m[2], m[3]*x + m[4]*y + m[5]), or set to fill if that point is outside src.
func Affine(dst, src *Image, m [6]float64, f Filter, fill Color) {
	AffineTo(dst, src, src.Size(), m, f, fill)
}

// AffineTo is like Affine, but produces an image of the given size instead of the size of src.
func AffineTo(dst, src *Image, size image.Point, m [6]float64, f Filter, fill Color) {
	dst.Reset(size.X, size.Y)
	shift := image.Pt(int(int32(m[2])), int(int32(m[5])))
	switch {
	case m == [6]float64{1, 0, float64(shift.X), 0, 1, float64(shift.Y)}:
		cropWithFill(dst, src, image.Rectangle{Max: size}.Add(shift), fill)
	case f != Nearest:
		for y := range dst.Height {
			down := float64(y) + 0.5
			p := path{m[0], float64(m[1] * down), m[2], m[3], float64(m[4] * down), m[5]}
			interpolate(dst.Line(y), src, &p, f, fill)
		}
	case (m[1] != 0 || m[3] != 0) && fitsFixedPoint(m, size):
		affineNearestFixed(dst, src, m, fill)
	default:
		affineNearestFloat(dst, src, m, fill)
	}
}

// fitsFixedPoint reports whether the affine matrix m maps all four corners of an image of the given size to
// coordinates that fit in 16.16 fixed point.
func fitsFixedPoint(m [6]float64, size image.Point) bool {
	for corner := range 4 {
		x, y := float64(corner%2*size.X), float64(corner/2*size.Y)
		across := float64(x*m[0]) + float64(y*m[1]) + m[2]
		down := float64(x*m[3]) + float64(y*m[4]) + m[5]
		if !(max(math.Abs(across), math.Abs(down)) < 1<<15) {
			return false
		}
	}
	return true
}

// A walk describes the source positions that an affine transform samples for one output line. It starts at (x, y),
// and advances by (dx, dy) per pixel. All values are in 16.16 fixed point.
type walk struct{ x, y, dx, dy int32 }

func fixedPoint(v float64) int32 { return int32(math.Floor(float64(v*(1<<16)) + 0.5)) }

func affineNearestFixed(dst, src *Image, m [6]float64, fill Color) {
	w := walk{
		x:  fixedPoint(m[2] + float64(m[0]/2) + float64(m[1]/2)),
		y:  fixedPoint(m[5] + float64(m[3]/2) + float64(m[4]/2)),
		dx: fixedPoint(m[0]),
		dy: fixedPoint(m[3]),
	}
	for y := range dst.Height {
		sampleNearest(dst.Line(y), src, w, fill)
		w.x += fixedPoint(m[1])
		w.y += fixedPoint(m[4])
	}
}

// sampleNearestGeneric is the portable implementation of sampleNearest.
func sampleNearestGeneric(line []byte, src *Image, w walk, fill Color) {
	outside := fill.pack()
	for ; len(line) >= 4; line = line[4:] {
		v := outside
		if x, y := int(w.x>>16), int(w.y>>16); uint(x) < uint(src.Width) && uint(y) < uint(src.Height) {
			v = binary.LittleEndian.Uint32(src.Pix[4*(y*src.Width+x):])
		}
		binary.LittleEndian.PutUint32(line, v)
		w.x += w.dx
		w.y += w.dy
	}
}

// affineNearestFloat applies the affine matrix m with nearest-neighbor sampling, using floating-point coordinates.
// Like Pillow, it computes them by repeated addition, so that ties round the same way.
func affineNearestFloat(dst, src *Image, m [6]float64, fill Color) {
	left := m[2] + float64(m[1]/2) + float64(m[0]/2)
	top := m[5] + float64(m[4]/2) + float64(m[3]/2)
	fillColor(dst.Pix, fill)
	for row := range dst.Height {
		line, x, y := dst.Line(row), left, top
		for i := range dst.Width {
			if src.contains(x, y) {
				copyPixel(line, i, src.Pix, int(y)*src.Width+int(x))
			}
			x += m[0]
			y += m[3]
		}
		left += m[1]
		top += m[4]
	}
}

func (m *Image) contains(x, y float64) bool {
	return x >= 0 && x < float64(m.Width) && y >= 0 && y < float64(m.Height)
}

// A path is a 2×3 affine matrix specialized for one output line: its second column has already been multiplied by the
// line's y coordinate.
type path [6]float64

// interpolateGeneric is the portable (non-SIMD) implementation of interpolate.
func interpolateGeneric(line []byte, src *Image, p *path, f Filter, fill Color) {
	for i := range len(line) / 4 {
		across := float64(i) + 0.5
		x := MulAdd(p[0], across, p[1]) + p[2]
		y := MulAdd(p[3], across, p[4]) + p[5]
		c := fill
		if src.contains(x, y) && f == Bilinear {
			c = src.bilinear(x-0.5, y-0.5)
		} else if src.contains(x, y) {
			c = src.bicubic(x-0.5, y-0.5)
		}
		binary.LittleEndian.PutUint32(line[4*i:], c.pack())
	}
}

// bilinear returns the color at (x, y) using bilinear interpolation. Pixel centers are at integer coordinates.
func (m *Image) bilinear(x, y float64) (c Color) {
	left, top := math.Floor(x), math.Floor(y)
	x0, x1 := 4*max(int(left), 0), 4*min(int(left)+1, m.Width-1)
	upper, lower := m.Line(max(int(top), 0)), m.Line(min(int(top)+1, m.Height-1))
	for i := range c {
		a := linear(float64(upper[x0+i]), float64(upper[x1+i]), x-left)
		b := linear(float64(lower[x0+i]), float64(lower[x1+i]), x-left)
		c[i] = byte(linear(a, b, y-top))
	}
	return c
}

func linear(a, b, t float64) float64 { return MulAdd(b-a, t, a) }

// bicubic returns the color at (x, y) using bicubic interpolation. Pixel centers are at integer coordinates.
func (m *Image) bicubic(x, y float64) (c Color) {
	left, top := math.Floor(x), math.Floor(y)
	var columns [4]int
	for k := range columns {
		columns[k] = 4 * min(max(int(left)+k-1, 0), m.Width-1)
	}
	var values [3][4]float64 // indexed by channel and line
	for k := range 4 {
		line := m.Line(min(max(int(top)+k-1, 0), m.Height-1))
		for i := range values {
			v := line[i:]
			values[i][k] = cubic(float64(v[columns[0]]), float64(v[columns[1]]), float64(v[columns[2]]), float64(v[columns[3]]), x-left)
		}
	}
	for i, v := range values {
		c[i] = byte(min(max(int(cubic(v[0], v[1], v[2], v[3], y-top)), 0), 255))
	}
	return c
}

// cubic interpolates four consecutive samples at position t, where t = 0 yields b and t = 1 yields c. It uses a
// sharper kernel than bicubic resizing does.
func cubic(a, b, c, d, t float64) float64 {
	v := MulAdd(t, b-a-c+d, float64(2*(a-b))+c-d)
	v = MulAdd(t, v, c-a)
	return MulAdd(t, v, b)
}

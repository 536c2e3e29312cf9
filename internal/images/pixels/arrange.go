package pixels

import (
	"encoding/binary"
	"image"
)

// Padding specifies how Pad fills the border.
type Padding int

// The padding modes of torchvision and numpy.
const (
	Constant  Padding = iota // the fill color
	Edge                     // a a | a b c | c c
	Reflect                  // c b | a b c | b a
	Symmetric                // b a | a b c | c b
)

// sourceIndex maps position i, which may be outside a line of n pixels, to the index of the pixel that padding mode p
// copies there.
func (p Padding) sourceIndex(i, n int) int {
	if p == Edge || n == 1 {
		return min(max(i, 0), n-1)
	}
	period, last := 2*n, 2*n-1
	if p == Reflect {
		period, last = 2*n-2, 2*n-2
	}
	i = (i%period + period) % period
	return min(i, last-i)
}

// Pad copies src to dst with a border of the given widths, like torchvision's pad. A negative width crops that side
// before any padding is added. Unless mode is Constant, the cropped image must not be empty.
func Pad(dst, src *Image, left, top, right, bottom int, mode Padding, fill Color) {
	r := image.Rectangle{image.Pt(-left, -top), src.Size().Add(image.Pt(right, bottom))}
	if mode == Constant {
		cropWithFill(dst, src, r, fill)
		return
	}
	dst.Reset(r.Dx(), r.Dy())
	kept := r.Intersect(image.Rectangle{Max: src.Size()})
	left = max(left, 0)
	top = max(top, 0)
	for y := range dst.Height {
		from := src.Line(kept.Min.Y + mode.sourceIndex(y-top, kept.Dy()))[4*kept.Min.X : 4*kept.Max.X]
		line := dst.Line(y)
		copy(line[4*left:], from)
		for x := range left {
			copyPixel(line, x, from, mode.sourceIndex(x-left, kept.Dx()))
		}
		for x := left + kept.Dx(); x < dst.Width; x++ {
			copyPixel(line, x, from, mode.sourceIndex(x-left, kept.Dx()))
		}
	}
}

// Crop copies the rectangle r of src to dst. Any part of r that lies outside src is filled with black.
func Crop(dst, src *Image, r image.Rectangle) { cropWithFill(dst, src, r, Color{}) }

func cropWithFill(dst, src *Image, r image.Rectangle, fill Color) {
	dst.Reset(r.Dx(), r.Dy())
	inside := r.Intersect(image.Rectangle{Max: src.Size()})
	if inside != r {
		fillColor(dst.Pix, fill)
	}
	for y := inside.Min.Y; y < inside.Max.Y; y++ {
		copy(dst.Line(y - r.Min.Y)[4*(inside.Min.X-r.Min.X):], src.Line(y)[4*inside.Min.X:4*inside.Max.X])
	}
}

// Mirror flips an image left to right.
func Mirror(m *Image) {
	for y := range m.Height {
		reverse(m.Line(y))
	}
}

// FlipVertically flips an image top to bottom.
func FlipVertically(m *Image) {
	var buffer [1024]byte
	for y := range m.Height / 2 {
		upper, lower := m.Line(y), m.Line(m.Height-1-y)
		for x := 0; x < len(upper); x += len(buffer) {
			n := copy(buffer[:], upper[x:])
			copy(upper[x:], lower[x:x+n])
			copy(lower[x:], buffer[:n])
		}
	}
}

// Transpose swaps the axes of an image.
func Transpose(dst, src *Image) {
	const band = 16 // the number of pixels in a CPU cache line
	dst.Reset(src.Height, src.Width)
	for top := 0; top < src.Height; top += band {
		for x := range src.Width {
			line := dst.Line(x)
			for y := top; y < min(top+band, src.Height); y++ {
				copyPixel(line, y, src.Pix, y*src.Width+x)
			}
		}
	}
}

// reverseGeneric is the portable (non-SIMD) implementation of reverse.
func reverseGeneric(line []byte) {
	for i, k := 0, len(line)-4; i < k; i, k = i+4, k-4 {
		left, right := (*[4]byte)(line[i:]), (*[4]byte)(line[k:])
		*left, *right = *right, *left
	}
}

func copyPixel(dst []byte, to int, src []byte, from int) {
	*(*[4]byte)(dst[4*to:]) = [4]byte(src[4*from:])
}

// pack returns c as a little-endian 4-byte pixel, with red in the lowest byte and 0 in the highest.
func (c Color) pack() uint32 { return uint32(c[0]) | uint32(c[1])<<8 | uint32(c[2])<<16 }

// fillColor sets every pixel in pix to c.
func fillColor(pix []byte, c Color) {
	if len(pix) == 0 {
		return
	}
	binary.LittleEndian.PutUint32(pix, c.pack())
	for n := 4; n < len(pix); n *= 2 {
		copy(pix[n:], pix[:n])
	}
}

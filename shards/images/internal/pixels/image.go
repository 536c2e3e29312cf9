// Package pixels changes decoded images as Pillow and torchvision do, bit for bit. It draws no
// random numbers.
package pixels

import (
	"image"
	"slices"
)

// slack is the capacity that Reset leaves behind the last pixel, so that vector instructions
// need no case for the end.
const slack = 128

// Image has 4 bytes for each pixel: red, green, blue, and one of any value. Its lines have no gaps.
type Image struct {
	Pix           []byte
	Width, Height int
}

// Reset gives the image another size, and pixels of any value. It reuses the memory. All
// functions of this package need images whose memory comes from Reset.
func (m *Image) Reset(width, height int) {
	n := 4 * width * height
	m.Pix = slices.Grow(m.Pix[:0], n+slack)[:n]
	m.Width = width
	m.Height = height
}

// Size returns the width and the height.
func (m *Image) Size() image.Point { return image.Pt(m.Width, m.Height) }

// Line returns the pixels of line y.
func (m *Image) Line(y int) []byte { return m.Pix[4*y*m.Width:][:4*m.Width] }

// Color is a pixel's red, green and blue.
type Color [3]byte

// Filter says how a value between pixels is computed.
type Filter int

// The filters of Pillow.
const (
	Nearest Filter = iota
	Bilinear
	Bicubic
	Lanczos // only for resizing, as the next ones
	Box
	Hamming
)

// Area is a rectangle whose edges may lie inside pixels: the box of Pillow's resize.
type Area struct{ Left, Top, Right, Bottom float32 }

// WholeArea returns the area of an image of this size.
func WholeArea(size image.Point) Area { return Area{Right: float32(size.X), Bottom: float32(size.Y)} }

// Resizing describes a crop, a resize, another crop and a flip, in this order. They take less
// time together, and with decoding.
type Resizing struct {
	Part   image.Rectangle // of the source. Pixels around it have no effect.
	Area   Area            // of Part, or zero for all. Pixels of Part around it do have an effect.
	Size   image.Point     // to which Area is resized
	Window image.Rectangle // the part of Size that is the result
	Filter Filter
	Mirror bool // left to right
	// Tensor asks for the rounding of PyTorch's antialiased resize of uint8, instead of Pillow's.
	Tensor bool
	// WidthFirst asks for the order of Pillow before version 13, which resizes the width first.
	// Later versions begin with the height if it shrinks by over twice as many pixels.
	WidthFirst bool
}

// Resamples reports whether r does more than to crop and flip.
func (r *Resizing) Resamples() bool { return r.Size != r.Part.Size() || r.Area != Area{} }

// Package pixels implements operations on decoded images that match Pillow and torchvision bit for bit. It does not
// generate random numbers; callers choose any random parameters.
//
// A line is a row of 4-byte pixels, and a plane is one channel of an image, stored contiguously. Functions whose
// names end in Generic are the portable versions of functions that use SIMD instructions.
package pixels

import (
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// tailPadding is the spare capacity, in bytes, that Image.Reset reserves after the last pixel, so that SIMD code
// needs no special case for the end of the image.
const tailPadding = 128

// Image is an 8-bit RGB image with 4 bytes per pixel. The value of the fourth byte is unspecified. There is no
// padding between lines.
type Image struct {
	Pix           []byte
	Width, Height int
}

// Reset sets the size of the image, reusing its buffer if possible, and leaves the pixel values unspecified. Every
// image passed to this package must be allocated by Reset.
func (m *Image) Reset(width, height int) {
	n := 4 * width * height
	m.Pix = slices.Grow(m.Pix[:0], n+tailPadding)[:n]
	m.Width = width
	m.Height = height
}

// Reserve allocates the memory that Reset needs for an image of the given size, or returns an error if it doesn't fit.
// It discards the pixels.
func (m *Image) Reserve(size image.Point) (err error) {
	m.Pix, err = memory.Grow(m.Pix[:0], 4*size.X*size.Y+tailPadding)
	return err
}

// Size returns the width and the height.
func (m *Image) Size() image.Point { return image.Pt(m.Width, m.Height) }

// Line returns the pixels of line y.
func (m *Image) Line(y int) []byte { return m.Pix[4*y*m.Width:][:4*m.Width] }

// Color is an 8-bit RGB color.
type Color [3]byte

// Filter is an interpolation method for resizing and transforming images.
type Filter int

// Pillow's resampling filters.
const (
	Nearest Filter = iota
	Bilinear
	Bicubic
	Lanczos // Lanczos, Box and Hamming are only supported for resizing
	Box
	Hamming
)

// Area is a rectangle with fractional pixel coordinates, like the box argument of Pillow's resize.
type Area struct{ Left, Top, Right, Bottom float32 }

// WholeArea returns the Area that covers an entire image of the given size.
func WholeArea(size image.Point) Area { return Area{Right: float32(size.X), Bottom: float32(size.Y)} }

// Resizing describes a crop, a resize, a second crop and a flip, in that order. Combining these steps with each other
// and with decoding is faster than running them separately.
type Resizing struct {
	Part   image.Rectangle // the first crop; source pixels outside it never affect the output
	Area   Area            // the box within Part to resize, or zero for all of it; the filter may read beyond the box
	Size   image.Point     // the size that Area is resized to
	Window image.Rectangle // the second crop, applied to the resized image
	Filter Filter
	Mirror bool // whether to flip the output horizontally
	// Tensor selects the rounding of PyTorch's antialiased uint8 resize, instead of Pillow's.
	Tensor bool
	// WidthFirst always resizes the width first, like Pillow before version 13. Later versions resize the height
	// first if it shrinks by more than twice as many pixels as the width.
	WidthFirst bool
}

// Resamples reports whether r requires interpolation, rather than just cropping and flipping.
func (r *Resizing) Resamples() bool { return r.Size != r.Part.Size() || r.Area != Area{} }

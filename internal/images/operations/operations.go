// Package operations applies the operations of a deferred image to a canvas, and stores the result. A deferred image
// is a Python object that records Pillow calls instead of running them. An operation returns an error if its output
// might differ from Pillow's.
package operations

import (
	"errors"
	"fmt"
	"image"
	"math"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/deferred"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// maxSide is the limit for image widths, image heights and pixel coordinates.
const maxSide = 1 << 16

var errArguments = errors.New("cannot transform the image: a size, coordinate or other argument is out of range")

// An argRange describes the valid values of an operation's numeric argument. Both bounds are inclusive.
type argRange struct {
	low, high float64
	isInteger bool
}

var (
	side        = argRange{1, maxSide, true}
	coordinate  = argRange{-maxSide, maxSide, true}
	margin      = argRange{0, maxSide, true}
	level       = argRange{0, 255, true}
	method      = argRange{0, 6, true}
	filter      = argRange{0, 5, true}
	antialiased = argRange{1, 3, true} // the filters that PyTorch supports
	distance    = argRange{0, maxSide, false}
	slope       = argRange{-1 << 14, 1 << 14, false} // fits in Pillow's fixed-point format
	shift       = argRange{-1 << 30, 1 << 30, false}
	factor      = argRange{-1e30, 1e30, false} // small enough that products stay finite in float32
)

// matchArgs reports whether values and ranges have the same length, and each value is valid for the corresponding
// range.
func matchArgs(values []float64, ranges ...argRange) bool {
	if len(values) != len(ranges) {
		return false
	}
	for i, a := range ranges {
		v := values[i]
		if inRange := a.low <= v && v <= a.high; !inRange {
			return false
		}
		if a.isInteger && v != math.Trunc(v) {
			return false
		}
	}
	return true
}

// filters maps the values of Pillow's Image.Resampling enum to filters.
var filters = [...]pixels.Filter{pixels.Nearest, pixels.Lanczos, pixels.Bilinear, pixels.Bicubic, pixels.Box, pixels.Hamming}

func pointOf(a []float64) image.Point  { return image.Pt(int(a[0]), int(a[1])) }
func colorOf(a []float64) pixels.Color { return pixels.Color{byte(a[0]), byte(a[1]), byte(a[2])} }

// CheckSize returns an error if an image is empty or too large.
func CheckSize(size image.Point) error {
	if max(size.X, size.Y) > maxSide {
		return fmt.Errorf("output image size %d×%d exceeds the limit of %d pixels per side", size.X, size.Y, maxSide)
	}
	return canvas.CheckSize(size)
}

// Apply applies the operations in list to c, in order. For widthFirst, see [pixels.Resizing].
func Apply(c *canvas.Canvas, list []deferred.Operation, widthFirst bool) error {
	for i := range list {
		if err := apply(c, &list[i], widthFirst); err != nil {
			return fmt.Errorf("%s: %w", list[i].Op, err)
		}
	}
	return nil
}

func apply(c *canvas.Canvas, o *deferred.Operation, widthFirst bool) error {
	switch op, a := o.Op, o.Args; {
	case op == "crop" && matchArgs(a, coordinate, coordinate, coordinate, coordinate):
		return crop(c, image.Rectangle{pointOf(a), pointOf(a[2:])}, pixels.Color{})
	case op == "pad" && matchArgs(a, margin, margin, margin, margin, level, level, level):
		return crop(c, image.Rectangle{pointOf(a).Mul(-1), c.Size().Add(pointOf(a[2:]))}, colorOf(a[4:]))
	case op == "resize" && matchArgs(a, side, side, filter):
		return resize(c, pointOf(a), filters[int(a[2])], pixels.WholeArea(c.Size()), widthFirst)
	case op == "resize" && matchArgs(a, side, side, filter, distance, distance, distance, distance):
		box := pixels.Area{Left: float32(a[3]), Top: float32(a[4]), Right: float32(a[5]), Bottom: float32(a[6])}
		return resize(c, pointOf(a), filters[int(a[2])], box, widthFirst)
	case op == "tensor_resize" && matchArgs(a, side, side, antialiased):
		c.Tensor = true
		defer func() { c.Tensor = false }()
		return resize(c, pointOf(a), filters[int(a[2])], pixels.WholeArea(c.Size()), false)
	case op == "transpose" && matchArgs(a, method):
		return transpose(c, int(a[0]))
	case op == "affine" && matchArgs(a, side, side, slope, slope, shift, slope, slope, shift, filter, level, level, level):
		return affine(c, pointOf(a), [6]float64(a[2:]), filters[int(a[8])], colorOf(a[9:]))
	case op == "point" && matchArgs(a) && len(o.Table) == 3*256:
		return c.Change(func(m *pixels.Image) { pixels.Point(m, o.Table) })
	case op == "gray" && matchArgs(a):
		return c.Change(pixels.Grayscale)
	case op == "autocontrast" && matchArgs(a):
		return c.Change(func(m *pixels.Image) { pixels.AutoContrast(m, o.RoundColors) })
	case op == "equalize" && matchArgs(a):
		return c.Change(pixels.Equalize)
	case op == "brightness" && matchArgs(a, factor):
		return c.Change(func(m *pixels.Image) { pixels.Brightness(m, a[0], o.RoundColors) })
	case op == "contrast" && matchArgs(a, factor):
		return c.Change(func(m *pixels.Image) { pixels.Contrast(m, a[0], o.RoundColors) })
	case op == "color" && matchArgs(a, factor):
		return c.Change(func(m *pixels.Image) { pixels.Saturation(m, a[0], o.RoundColors) })
	case op == "sharpness" && matchArgs(a, factor):
		return c.Replace(func(dst, src *pixels.Image) { pixels.Sharpness(dst, src, a[0], o.RoundColors) })
	case op == "hue" && matchArgs(a, level):
		return c.Change(func(m *pixels.Image) { pixels.Hue(m, byte(a[0])) })
	case op == "gaussian_blur" && matchArgs(a, distance, distance):
		return c.Change(func(m *pixels.Image) { pixels.BoxBlur(m, float32(a[0]), float32(a[1])) })
	}
	return errors.New("cannot transform the image: shardfeed does not support the requested operation with the given arguments")
}

// crop crops the image to r. Any part of r that lies outside the image is padded with the fill color.
func crop(c *canvas.Canvas, r image.Rectangle, fill pixels.Color) error {
	if err := CheckSize(r.Size()); err != nil {
		return err
	}
	inside := r.Intersect(image.Rectangle{Max: c.Size()})
	if inside.Empty() {
		inside = image.Rect(0, 0, 1, 1) // a canvas cannot be empty
	}
	c.Crop(inside)
	if inside == r {
		return nil
	}
	before, after := inside.Min.Sub(r.Min), r.Max.Sub(inside.Max)
	return c.Replace(func(dst, src *pixels.Image) {
		pixels.Pad(dst, src, before.X, before.Y, after.X, after.Y, pixels.Constant, fill)
	})
}

func resize(c *canvas.Canvas, size image.Point, f pixels.Filter, box pixels.Area, widthFirst bool) error {
	from := c.Size()
	isEmpty := box.Right <= box.Left || box.Bottom <= box.Top
	exceedsImage := box.Right > float32(from.X) || box.Bottom > float32(from.Y)
	if isEmpty || exceedsImage {
		return errArguments
	}
	if widthFirst && from.Y > 100*from.X {
		return errors.New("cannot reproduce Pillow's resize of a very narrow image: the result depends on the Pillow version")
	}
	// This also limits the size of the intermediate image between the two resize passes.
	if err := CheckSize(image.Pt(max(size.X, from.X), max(size.Y, from.Y))); err != nil {
		return err
	}
	// Pillow crops instead of resampling if the box is pixel-aligned and already has the requested size.
	corner := image.Pt(int(box.Left), int(box.Top))
	isPixelAligned := float32(corner.X) == box.Left && float32(corner.Y) == box.Top
	hasOutputSize := box.Right-box.Left == float32(size.X) && box.Bottom-box.Top == float32(size.Y)
	if isPixelAligned && hasOutputSize {
		return crop(c, image.Rectangle{corner, image.Pt(int(box.Right), int(box.Bottom))}, pixels.Color{})
	}
	return c.ResizeArea(box, size, f, widthFirst)
}

// transpose implements Pillow's Image.transpose. method is a value of the Image.Transpose enum, and is carried out as
// an optional swap of the axes, followed by optional flips.
func transpose(c *canvas.Canvas, method int) error {
	m := [...]struct{ swap, upsideDown, mirror bool }{
		{false, false, true}, // FLIP_LEFT_RIGHT
		{false, true, false}, // FLIP_TOP_BOTTOM
		{true, true, false},  // ROTATE_90
		{false, true, true},  // ROTATE_180
		{true, false, true},  // ROTATE_270
		{true, false, false}, // TRANSPOSE
		{true, true, true},   // TRANSVERSE
	}[method]
	if m.swap {
		if err := c.Replace(pixels.Transpose); err != nil {
			return err
		}
	}
	if m.mirror {
		c.Mirror()
	}
	if m.upsideDown {
		return c.Change(pixels.FlipVertically)
	}
	return nil
}

func affine(c *canvas.Canvas, size image.Point, matrix [6]float64, f pixels.Filter, fill pixels.Color) error {
	if f != pixels.Nearest && f != pixels.Bilinear && f != pixels.Bicubic {
		return errArguments
	}
	if err := CheckSize(size); err != nil {
		return err
	}
	return c.Replace(func(dst, src *pixels.Image) { pixels.AffineTo(dst, src, size, matrix, f, fill) })
}

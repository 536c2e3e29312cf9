package augment

import (
	"cmp"
	"errors"
	"fmt"
	"image"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// CenterCrop crops the center of the image. An image smaller than the crop is padded with black.
type CenterCrop struct {
	Height, Width int
}

func (o CenterCrop) check(s *imageInfo) error {
	if s.Width != 0 && (o.Height > s.Height || o.Width > s.Width) {
		if err := s.require8Bit(); err != nil {
			return err
		}
	}
	return cmp.Or(s.requireNotErased(), s.setSize(o.Height, o.Width))
}

func (o CenterCrop) apply(c *canvas.Canvas) error {
	size := image.Pt(o.Width, o.Height)
	maxOffset := c.Size().Sub(size)
	corner := image.Pt(round(float64(max(maxOffset.X, 0))/2), round(float64(max(maxOffset.Y, 0))/2))
	c.Crop(boxAt(corner, size).Intersect(image.Rectangle{Max: c.Size()}))
	missing := size.Sub(c.Size())
	return pad(c, [4]int{missing.X / 2, missing.Y / 2, (missing.X + 1) / 2, (missing.Y + 1) / 2}, pixels.Constant, Color{})
}

// PaddingMode specifies how padding pixels are filled.
type PaddingMode string

// The padding modes have the same meaning as in numpy.pad.
const (
	Constant  PaddingMode = "constant"  // a fill color
	Edge      PaddingMode = "edge"      // repeats the last pixel
	Reflect   PaddingMode = "reflect"   // mirrors the image without its last pixel
	Symmetric PaddingMode = "symmetric" // mirrors the image with its last pixel
)

var paddings = map[PaddingMode]pixels.Padding{
	"": pixels.Constant, Constant: pixels.Constant, Edge: pixels.Edge, Reflect: pixels.Reflect, Symmetric: pixels.Symmetric,
}

// RandomCrop pads the image, and then crops a Height×Width region at a random position.
type RandomCrop struct {
	Height, Width int
	Padding       [4]int      // left, top, right and bottom
	PadIfNeeded   bool        // pads an image that is too small, which is otherwise an error
	PaddingMode   PaddingMode // Constant by default
	Fill          Color       // the padding color in Constant mode
	V2            bool
}

func (o RandomCrop) check(s *imageInfo) error {
	if _, ok := paddings[o.PaddingMode]; !ok {
		return fmt.Errorf("invalid PaddingMode %q: must be constant, edge, reflect or symmetric", o.PaddingMode)
	}
	for _, n := range o.Padding {
		if err := checkWithin("Padding", n, 0, maxSide); err != nil {
			return err
		}
	}
	if o.Padding != [4]int{} || o.PadIfNeeded {
		if err := cmp.Or(s.require8Bit(), o.Fill.check(s)); err != nil {
			return err
		}
	}
	return cmp.Or(s.requireNotErased(), s.setSize(o.Height, o.Width))
}

func (o RandomCrop) apply(c *canvas.Canvas) error {
	if err := o.pad(c); err != nil {
		return err
	}
	size := image.Pt(o.Width, o.Height)
	maxOffset := c.Size().Sub(size)
	if maxOffset.X < 0 || maxOffset.Y < 0 {
		advice := "set PadIfNeeded, or resize the image first"
		if c.IsFloat() { // floats can't be padded or resized
			advice = "resize the image before converting it to floats"
		}
		return fmt.Errorf("RandomCrop: image size %d×%d is smaller than crop size %d×%d; %s",
			c.Size().X, c.Size().Y, size.X, size.Y, advice)
	}
	// torchvision v1 samples either both coordinates or neither. v2 samples only those with more than one possible
	// value.
	both := !o.V2 && maxOffset != image.Point{}
	var corner image.Point
	if both || maxOffset.Y > 0 {
		corner.Y = c.Rand.IntN(maxOffset.Y + 1)
	}
	if both || maxOffset.X > 0 {
		corner.X = c.Rand.IntN(maxOffset.X + 1)
	}
	c.Crop(boxAt(corner, size))
	return nil
}

// pad applies o.Padding to the image. If o.PadIfNeeded is set and a dimension is still smaller than the crop, it also
// pads both sides of that dimension by the difference.
func (o RandomCrop) pad(c *canvas.Canvas) error {
	p := o.Padding
	var x, y int
	if o.PadIfNeeded {
		x = max(0, o.Width-(p[0]+c.Size().X+p[2]))
		y = max(0, o.Height-(p[1]+c.Size().Y+p[3]))
	}
	// v1 pads in three steps, so it mirrors the earlier padding too.
	steps := [3][4]int{p, {x, 0, x, 0}, {0, y, 0, y}}
	if o.V2 {
		steps = [3][4]int{{p[0] + x, p[1] + y, p[2] + x, p[3] + y}}
	}
	for _, sides := range steps {
		if err := pad(c, sides, paddings[o.PaddingMode], o.Fill); err != nil {
			return err
		}
	}
	return nil
}

// pad adds a border to the image. sides contains the left, top, right and bottom widths in pixels.
func pad(c *canvas.Canvas, sides [4]int, mode pixels.Padding, fill Color) error {
	if sides == [4]int{} {
		return nil
	}
	if c.IsFloat() {
		return errors.New("the crop requires padding, but shardfeed cannot pad a floating-point image; " +
			"crop the image before converting it to floats")
	}
	left, top, right, bottom := sides[0], sides[1], sides[2], sides[3]
	size := c.Size()
	if err := canvas.CheckSize(size.Add(image.Pt(left+right, top+bottom))); err != nil {
		return err
	}
	mirrors := mode == pixels.Reflect || mode == pixels.Symmetric
	isTooWide := max(left, right) >= size.X || max(top, bottom) >= size.Y
	if c.Tensor && mirrors && isTooWide {
		if err := c.Doubt("reflect or symmetric padding of a tensor must be smaller than the image"); err != nil {
			return err
		}
	}
	return c.Replace(func(dst, src *pixels.Image) { pixels.Pad(dst, src, left, top, right, bottom, mode, fill.bytes()) })
}

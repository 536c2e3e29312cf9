// Package canvas holds one image while a list of augmentations changes it.
//
// A canvas defers work. It merges crops, a resize and a flip into one step, which also decodes
// the file. It keeps pixels as bytes until the end, and converts and normalizes them in one pass.
package canvas

import (
	"fmt"
	"image"

	"github.com/shardfeed/shardfeed/internal/torchrand"
	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

// MaxPixels limits the size of an image that an operation makes.
const MaxPixels = 1 << 27

// Scaler decodes and resizes for a canvas.
type Scaler interface {
	// Decode decodes the canvas's file, and resizes it.
	Decode(dst *pixels.Image, r pixels.Resizing) error
	// Resize resizes decoded pixels.
	Resize(dst, src *pixels.Image, r pixels.Resizing)
}

// Canvas is an image and the generator that its augmentations draw from. It reuses its memory
// from one image to the next.
type Canvas struct {
	Rand     torchrand.MT19937
	Channels int  // 1 or 3. One channel is held as three equal ones.
	Tensor   bool // torchvision would hold a tensor, and not a Pillow image

	scaler  Scaler
	strict  bool
	decoded bool
	pending pixels.Resizing // of the file, or of current once it is decoded
	current pixels.Image
	spare   pixels.Image
	floats
}

// Reset starts an image of this size. With strict, [Canvas.Doubt] returns errors.
func (c *Canvas) Reset(s Scaler, size image.Point, seed uint64, strict bool) {
	c.Begin(s, size)
	c.Rand.Seed(seed)
	c.strict = strict
}

// Begin is a strict Reset for operations that draw no random numbers.
func (c *Canvas) Begin(s Scaler, size image.Point) {
	c.Channels = 3
	c.Tensor = false
	c.scaler = s
	c.strict = true
	c.decoded = false
	c.pending = unchanged(size)
	c.floats.reset()
}

// Blank returns pixels for the caller to fill, instead of decoding a file. It follows Reset.
func (c *Canvas) Blank() *pixels.Image {
	c.current.Reset(c.Size().X, c.Size().Y)
	c.decoded = true
	return &c.current
}

// unchanged returns the Resizing that copies an image of this size.
func unchanged(size image.Point) pixels.Resizing {
	whole := image.Rectangle{Max: size}
	return pixels.Resizing{Part: whole, Size: size, Window: whole}
}

// Doubt reports that torchvision might give another result. It returns nil unless the canvas is strict.
func (c *Canvas) Doubt(reason string) error {
	if !c.strict {
		return nil
	}
	return fmt.Errorf("the transformed image may differ from torchvision's: %s", reason)
}

// Size returns the width and the height of the image.
func (c *Canvas) Size() image.Point { return c.pending.Window.Size() }

// Capacity returns the pixels of the largest image that the canvas has memory for.
func (c *Canvas) Capacity() int { return max(cap(c.current.Pix), cap(c.spare.Pix)) / 4 }

// CheckSize returns an error if an operation must not make an image of this size.
func CheckSize(size image.Point) error {
	if size.X < 1 || size.Y < 1 || size.X > MaxPixels/size.Y {
		return fmt.Errorf("invalid output image size %d×%d: must have between 1 and %d pixels", size.X, size.Y, MaxPixels)
	}
	return nil
}

// Crop keeps the part r, which must be inside the image and not empty.
func (c *Canvas) Crop(r image.Rectangle) {
	p := &c.pending
	if p.Mirror {
		width := c.Size().X
		r.Min.X, r.Max.X = width-r.Max.X, width-r.Min.X
	}
	if c.resizes() {
		p.Window = r.Add(p.Window.Min)
		return
	}
	p.Part = r.Add(p.Part.Min)
	p.Size = r.Size()
	p.Window = image.Rectangle{Max: p.Size}
}

// resizes reports whether a resize is pending.
func (c *Canvas) resizes() bool { return c.pending.Resamples() }

// Resize scales the image to a size. widthFirst is as in pixels.Resizing.
func (c *Canvas) Resize(size image.Point, f pixels.Filter, widthFirst bool) error {
	return c.ResizeArea(pixels.WholeArea(c.Size()), size, f, widthFirst)
}

// ResizeArea is Resize for an area, which must be inside the image and not empty.
func (c *Canvas) ResizeArea(area pixels.Area, size image.Point, f pixels.Filter, widthFirst bool) error {
	if area == pixels.WholeArea(c.Size()) {
		if size == c.Size() {
			return nil
		}
		area = pixels.Area{}
	}
	if err := CheckSize(size); err != nil {
		return err
	}
	// Rounding isn't symmetric, so an earlier flip can't be moved behind the resize.
	if c.resizes() || c.pending.Mirror {
		if _, err := c.Pixels(); err != nil {
			return err
		}
	}
	c.pending.Area = area
	c.pending.Size = size
	c.pending.Window = image.Rectangle{Max: size}
	c.pending.Filter = f
	c.pending.Tensor = c.Tensor
	c.pending.WidthFirst = widthFirst
	return nil
}

// Mirror flips the image left to right.
func (c *Canvas) Mirror() { c.pending.Mirror = !c.pending.Mirror }

// Pixels does the pending crops, resize and flip. The caller may change the result in place.
func (c *Canvas) Pixels() (*pixels.Image, error) {
	switch {
	case !c.decoded:
		if err := c.scaler.Decode(&c.current, c.pending); err != nil {
			return nil, err
		}
		c.decoded = true
	case c.resizes():
		c.scaler.Resize(&c.spare, &c.current, c.pending)
		c.swap()
	default:
		if c.Size() != c.current.Size() {
			pixels.Crop(&c.spare, &c.current, c.pending.Part)
			c.swap()
		}
		if c.pending.Mirror {
			pixels.Mirror(&c.current)
		}
	}
	c.pending = unchanged(c.current.Size())
	return &c.current, nil
}

func (c *Canvas) swap() { c.current, c.spare = c.spare, c.current }

// Change calls a function that changes the pixels in place.
func (c *Canvas) Change(change func(m *pixels.Image)) error {
	m, err := c.Pixels()
	if err != nil {
		return err
	}
	change(m)
	return nil
}

// Replace calls a function that computes a new image from the current one.
func (c *Canvas) Replace(compute func(dst, src *pixels.Image)) error {
	src, err := c.Pixels()
	if err != nil {
		return err
	}
	compute(&c.spare, src)
	c.swap()
	c.pending = unchanged(c.current.Size())
	return nil
}

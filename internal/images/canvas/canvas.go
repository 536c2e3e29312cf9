// Package canvas holds the working image while a list of augmentations is applied to it.
//
// A canvas is lazy. It merges crops, a resize and a flip into a single step, which also decodes the file. It keeps
// the pixels as bytes until the end, and then converts and normalizes them in one pass.
//
// In strict mode, an operation fails if its result might differ from torchvision's. A patch is a rectangle that
// RandomErasing overwrites.
package canvas

import (
	"fmt"
	"image"

	"github.com/shardfeed/shardfeed/internal/images/pixels"
	"github.com/shardfeed/shardfeed/internal/torchrand"
)

// MaxPixels is the maximum number of pixels in the output of an operation.
const MaxPixels = 1 << 27

// Scaler decodes and resizes images on behalf of a Canvas.
type Scaler interface {
	// Decode decodes the input image into dst, cropping, resizing and flipping it as described by r.
	Decode(dst *pixels.Image, r pixels.Resizing) error
	// Resize is like Decode, but reads the already decoded image src.
	Resize(dst, src *pixels.Image, r pixels.Resizing)
}

// Canvas holds an image that is being augmented, and the random number generator for the augmentations. It reuses its
// buffers from one image to the next.
type Canvas struct {
	Rand     torchrand.MT19937
	Channels int  // 1 or 3; a single channel is stored as three identical channels
	Tensor   bool // whether torchvision would have a tensor at this point, rather than a Pillow image

	scaler    Scaler
	strict    bool
	isDecoded bool
	pending   pixels.Resizing // the crops, resize and flip that have not been applied yet
	current   pixels.Image
	spare     pixels.Image
	floatConversion
}

// Reset prepares the canvas for a new image of the given size, which s decodes on demand, and seeds c.Rand. If strict
// is true, [Canvas.Doubt] returns errors.
func (c *Canvas) Reset(s Scaler, size image.Point, seed uint64, strict bool) {
	c.Begin(s, size)
	c.Rand.Seed(seed)
	c.strict = strict
}

// Begin is like Reset in strict mode, but does not seed c.Rand. Use it for operations that need no random
// numbers.
func (c *Canvas) Begin(s Scaler, size image.Point) {
	c.Channels = 3
	c.Tensor = false
	c.scaler = s
	c.strict = true
	c.isDecoded = false
	c.pending = identityResizing(size)
	c.floatConversion.reset()
}

// Blank returns an uninitialized image for the caller to fill, which the canvas then uses instead of decoding a
// file. Call it right after Reset.
func (c *Canvas) Blank() *pixels.Image {
	c.current.Reset(c.Size().X, c.Size().Y)
	c.isDecoded = true
	return &c.current
}

// identityResizing returns a Resizing that leaves an image of the given size unchanged.
func identityResizing(size image.Point) pixels.Resizing {
	whole := image.Rectangle{Max: size}
	return pixels.Resizing{Part: whole, Size: size, Window: whole}
}

// Doubt is called by operations whose result might differ from torchvision's. It returns an error containing
// reason if the canvas is in strict mode, and nil otherwise.
func (c *Canvas) Doubt(reason string) error {
	if !c.strict {
		return nil
	}
	return fmt.Errorf("the transformed image may differ from torchvision's: %s", reason)
}

// Size returns the width and the height of the image.
func (c *Canvas) Size() image.Point { return c.pending.Window.Size() }

// Capacity returns the capacity of the canvas's largest image buffer, in pixels.
func (c *Canvas) Capacity() int { return max(cap(c.current.Pix), cap(c.spare.Pix)) / 4 }

// CheckSize returns an error if an image of the given size would be empty or exceed MaxPixels.
func CheckSize(size image.Point) error {
	if size.X < 1 || size.Y < 1 || size.X > MaxPixels/size.Y {
		return fmt.Errorf("invalid output image size %d×%d: must have between 1 and %d pixels", size.X, size.Y, MaxPixels)
	}
	return nil
}

// Crop crops the image to r, which must be non-empty and inside the image.
func (c *Canvas) Crop(r image.Rectangle) {
	p := &c.pending
	if p.Mirror {
		width := c.Size().X
		r.Min.X, r.Max.X = width-r.Max.X, width-r.Min.X
	}
	if c.hasPendingResize() {
		p.Window = r.Add(p.Window.Min)
		return
	}
	p.Part = r.Add(p.Part.Min)
	p.Size = r.Size()
	p.Window = image.Rectangle{Max: p.Size}
}

// hasPendingResize reports whether a resize has been requested but not yet applied.
func (c *Canvas) hasPendingResize() bool { return c.pending.Resamples() }

// Resize resizes the image to the given size with filter f. For widthFirst, see [pixels.Resizing].
func (c *Canvas) Resize(size image.Point, f pixels.Filter, widthFirst bool) error {
	return c.ResizeArea(pixels.WholeArea(c.Size()), size, f, widthFirst)
}

// ResizeArea is like Resize, but resizes only the given area, which must be non-empty and inside the image.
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
	// Rounding is not symmetric, so a pending flip cannot be postponed until after the resize.
	if c.hasPendingResize() || c.pending.Mirror {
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

// Pixels applies any pending crops, resize and flip, and returns the image. The caller may modify it in place.
func (c *Canvas) Pixels() (*pixels.Image, error) {
	switch {
	case !c.isDecoded:
		if err := c.scaler.Decode(&c.current, c.pending); err != nil {
			return nil, err
		}
		c.isDecoded = true
	case c.hasPendingResize():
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
	c.pending = identityResizing(c.current.Size())
	return &c.current, nil
}

func (c *Canvas) swap() { c.current, c.spare = c.spare, c.current }

// Change applies any pending operations, and then calls change to edit the image in place.
func (c *Canvas) Change(change func(m *pixels.Image)) error {
	m, err := c.Pixels()
	if err != nil {
		return err
	}
	change(m)
	return nil
}

// Replace calls compute with the current image as src, and makes its output, dst, the new current image.
func (c *Canvas) Replace(compute func(dst, src *pixels.Image)) error {
	src, err := c.Pixels()
	if err != nil {
		return err
	}
	compute(&c.spare, src)
	c.swap()
	c.pending = identityResizing(c.current.Size())
	return nil
}

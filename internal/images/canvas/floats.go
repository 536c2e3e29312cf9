package canvas

import (
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// floatConversion records how to convert a canvas's 8-bit pixels to float32 when the output is written, including any
// normalization and erased rectangles.
type floatConversion struct {
	isFloat       bool
	useReciprocal bool
	norms         []pixels.Norm
	patches       []Patch
	values        []float32 // the backing storage for Patch.Values
}

// Patch is a rectangle that RandomErasing overwrites, together with the replacement values.
type Patch struct {
	Box image.Rectangle
	// Values contains one value per channel, or channels×height×width values if Noise is set.
	Values []float32
	Noise  bool
}

// Line returns the replacement values for one channel of line y, counted from the top of the box. If p.Noise is
// false, it returns a single value that applies to the whole line.
func (p Patch) Line(channel, y int) []float32 {
	if !p.Noise {
		return p.Values[channel:][:1]
	}
	return p.Values[(channel*p.Box.Dy()+y)*p.Box.Dx():][:p.Box.Dx()]
}

func (f *floatConversion) reset() {
	f.isFloat = false
	f.norms = f.norms[:0]
	f.patches = f.patches[:0]
	f.values = f.values[:0]
}

// IsFloat reports whether ToFloats was called.
func (c *Canvas) IsFloat() bool { return c.isFloat }

// ToFloats marks the image for conversion to float32. Each value will be divided by 255, or multiplied by 1/255 if
// multiply is true.
func (c *Canvas) ToFloats(multiply bool) {
	c.Tensor = true
	c.isFloat = true
	c.useReciprocal = multiply
}

// Normalize records that each value is to be replaced with (value-mean)/std. It must be called after ToFloats.
func (c *Canvas) Normalize(norm pixels.Norm) {
	c.norms = append(c.norms, norm)
	for _, p := range c.patches {
		n := len(p.Values) / c.Channels
		for channel := range c.Channels {
			plane := p.Values[channel*n:][:n]
			for i, v := range plane {
				plane[i] = norm.Of(v, channel)
			}
		}
	}
}

// StoreFloats writes the image to dst as a channels×height×width array of float32. It must be called after Pixels.
func (c *Canvas) StoreFloats(dst []byte) {
	m := &c.current
	pixels.ToFloats(dst, m, c.Channels, c.useReciprocal, c.norms)
	planes := batch.View[float32](batch.Column{Field: batch.Field{Type: batch.Float32}, Data: dst})
	for _, p := range c.patches {
		for channel := range c.Channels {
			for y := range p.Box.Dy() {
				line := planes[(channel*m.Height+p.Box.Min.Y+y)*m.Width:][p.Box.Min.X:p.Box.Max.X]
				// If the patch has a single value, fill the line by repeatedly doubling the filled prefix.
				for n := copy(line, p.Line(channel, y)); n < len(line); n *= 2 {
					copy(line[n:], line[:n])
				}
			}
		}
	}
}

// Values returns a buffer of length n for use as Patch.Values. It is valid until the next Reset.
func (c *Canvas) Values(n int) []float32 {
	c.values = slices.Grow(c.values, n)[:len(c.values)+n]
	return c.values[len(c.values)-n:]
}

// Erase overwrites the rectangle p.Box with p.Values. After ToFloats, the patch is only applied when the output is
// written, so the image must not be cropped, resized or flipped in between.
func (c *Canvas) Erase(p Patch) error {
	if c.IsFloat() {
		c.patches = append(c.patches, p)
		return nil
	}
	m, err := c.Pixels()
	if err != nil {
		return err
	}
	for y := range p.Box.Dy() {
		line := m.Line(p.Box.Min.Y + y)[4*p.Box.Min.X:]
		for channel := range 3 {
			values := p.Line(channel%c.Channels, y)
			for x := range p.Box.Dx() {
				line[4*x+channel] = byte(int(values[min(x, len(values)-1)])) // wraps around, as in PyTorch
			}
		}
	}
	return nil
}

// Patches returns the boxes that were erased after ToFloats, in order.
func (c *Canvas) Patches() []Patch { return c.patches }

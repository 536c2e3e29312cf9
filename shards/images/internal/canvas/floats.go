package canvas

import (
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

// floats says how the bytes of a canvas become float32 values.
type floats struct {
	isFloat  bool
	multiply bool
	norms    []pixels.Norm
	patches  []Patch
	values   []float32 // the memory of patches
}

// Patch is an erased box. Its values replace those of the pixels.
type Patch struct {
	Box image.Rectangle
	// Values has a value for each channel, or with Noise, channels×height×width values.
	Values []float32
	Noise  bool
}

// Line returns the values of a channel in line y of the box, counted from the top of the box.
// Without Noise, it returns one value.
func (p Patch) Line(channel, y int) []float32 {
	if !p.Noise {
		return p.Values[channel:][:1]
	}
	return p.Values[(channel*p.Box.Dy()+y)*p.Box.Dx():][:p.Box.Dx()]
}

func (f *floats) reset() {
	f.isFloat = false
	f.norms = f.norms[:0]
	f.patches = f.patches[:0]
	f.values = f.values[:0]
}

// IsFloat reports whether ToFloats was called.
func (c *Canvas) IsFloat() bool { return c.isFloat }

// ToFloats divides each value by 255, or multiplies it by 1/255.
func (c *Canvas) ToFloats(multiply bool) {
	c.Tensor = true
	c.isFloat = true
	c.multiply = multiply
}

// Normalize makes each value (value-mean)/std. It follows ToFloats.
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

// StoreFloats writes the image to dst as channels×height×width of float32. It follows Pixels.
func (c *Canvas) StoreFloats(dst []byte) {
	m := &c.current
	pixels.ToFloats(dst, m, c.Channels, c.multiply, c.norms)
	planes := batch.View[float32](batch.Column{Field: batch.Field{Type: batch.Float32}, Data: dst})
	for _, p := range c.patches {
		for channel := range c.Channels {
			for y := range p.Box.Dy() {
				line := planes[(channel*m.Height+p.Box.Min.Y+y)*m.Width:][p.Box.Min.X:p.Box.Max.X]
				// Doubling the filled part repeats a single value.
				for n := copy(line, p.Line(channel, y)); n < len(line); n *= 2 {
					copy(line[n:], line[:n])
				}
			}
		}
	}
}

// Values returns memory for n values of a patch. It is valid until the next Reset.
func (c *Canvas) Values(n int) []float32 {
	c.values = slices.Grow(c.values, n)[:len(c.values)+n]
	return c.values[len(c.values)-n:]
}

// Erase replaces the values in a box. If the image has floats, the patch is applied when they
// are stored, and no pixel may move until then.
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
				line[4*x+channel] = byte(int(values[min(x, len(values)-1)])) // wraps, as in PyTorch
			}
		}
	}
	return nil
}

// Patches returns the boxes that were erased after ToFloats, in order.
func (c *Canvas) Patches() []Patch { return c.patches }

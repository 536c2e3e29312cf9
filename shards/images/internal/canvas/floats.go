package canvas

import (
	"image"
	"slices"
)

// floats says how the bytes of a canvas become float32 values.
type floats struct {
	steps   []step // empty if the image has bytes
	patches []Patch
	values  []float32 // the memory of patches

	tables     [3][256]float32
	tableSteps []step // from which tables was computed
}

// step is arithmetic on each value: (value*factor - mean) / std, with three roundings.
type step struct {
	factor    float32
	mean, std [3]float32
}

func (s *step) of(value float32, channel int) float32 {
	return (float32(value*s.factor) - s.mean[channel]) / s.std[channel]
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
	f.steps = f.steps[:0]
	f.patches = f.patches[:0]
	f.values = f.values[:0]
}

// IsFloat reports whether ToFloats was called.
func (c *Canvas) IsFloat() bool { return len(c.steps) > 0 }

// ToFloats makes each value value*factor/divisor, in float32.
func (c *Canvas) ToFloats(factor, divisor float32) {
	c.Tensor = true
	c.steps = append(c.steps, step{factor: factor, std: [3]float32{divisor, divisor, divisor}})
}

// Normalize makes each value (value-mean)/std. It follows ToFloats.
func (c *Canvas) Normalize(mean, std [3]float32) {
	s := step{factor: 1, mean: mean, std: std}
	c.steps = append(c.steps, s)
	for _, p := range c.patches {
		n := len(p.Values) / c.Channels
		for channel := range c.Channels {
			plane := p.Values[channel*n:][:n]
			for i, v := range plane {
				plane[i] = s.of(v, channel)
			}
		}
	}
}

// Tables returns the float of each byte in each channel. It computes them only if the steps
// differ from those of the previous image.
func (c *Canvas) Tables() *[3][256]float32 {
	if slices.Equal(c.steps, c.tableSteps) {
		return &c.tables
	}
	for channel := range c.tables {
		for i := range c.tables[channel] {
			value := float32(i)
			for _, s := range c.steps {
				value = s.of(value, channel)
			}
			c.tables[channel][i] = value
		}
	}
	c.tableSteps = append(c.tableSteps[:0], c.steps...)
	return &c.tables
}

// Values returns memory for n values of a patch. It is valid until the next Reset.
func (c *Canvas) Values(n int) []float32 {
	c.values = slices.Grow(c.values, n)[:len(c.values)+n]
	return c.values[len(c.values)-n:]
}

// Erase replaces the values in a box. If the image has floats, the patch is kept for
// [Canvas.Patches], and no pixel may move afterwards.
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

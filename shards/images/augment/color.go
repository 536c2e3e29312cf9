package augment

import (
	"cmp"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// ColorJitter changes brightness, contrast, saturation and hue by random amounts, in a random
// order. A property whose field is nil is left unchanged.
type ColorJitter struct {
	// Brightness, Contrast and Saturation are factors. torchvision's 0.4 is &Range{0.6, 1.4}.
	Brightness, Contrast, Saturation *Range
	// Hue is a shift from -0.5 to 0.5 turns. torchvision's 0.1 is &Range{-0.1, 0.1}.
	Hue *Range
	// RoundColors reproduces Pillow 13.1 and later, which round the adjusted colors to the nearest integer. Earlier
	// versions truncate them, which is the default.
	RoundColors bool
	V2          bool
}

func (o ColorJitter) check(s *imageInfo) error {
	return cmp.Or(
		s.requirePicture(),
		o.Brightness.check("Brightness", 0, maxArg),
		o.Contrast.check("Contrast", 0, maxArg),
		o.Saturation.check("Saturation", 0, maxArg),
		o.Hue.check("Hue", -0.5, 0.5),
	)
}

func (o ColorJitter) apply(c *canvas.Canvas) error {
	order := [4]int{0, 1, 2, 3}
	for i := range len(order) - 1 { // torch.randperm
		j := i + c.Rand.IntN(len(order)-i)
		order[i], order[j] = order[j], order[i]
	}
	ranges := [4]*Range{o.Brightness, o.Contrast, o.Saturation, o.Hue}
	var amounts [4]float64
	for i, r := range ranges {
		if r != nil {
			amounts[i] = r.sample(c)
		}
	}
	return c.Change(func(m *pixels.Image) {
		for _, i := range order {
			if ranges[i] != nil {
				jitters[i](m, amounts[i], o.RoundColors)
			}
		}
	})
}

var jitters = [4]func(*pixels.Image, float64, bool){pixels.Brightness, pixels.Contrast, pixels.Saturation, shiftHue}

func shiftHue(m *pixels.Image, turns float64, _ bool) { pixels.Hue(m, byte(int(turns*255))) }

// Grayscale converts the image to grayscale.
type Grayscale struct {
	Channels *int // the number of output channels: 1 (the default) or 3
}

func (o Grayscale) check(s *imageInfo) error {
	s.Channels = valueOr(o.Channels, 1)
	if s.Channels != 1 && s.Channels != 3 {
		return fmt.Errorf("invalid Channels value %d: must be 1 or 3", s.Channels)
	}
	return s.requirePicture()
}

func (o Grayscale) apply(c *canvas.Canvas) error {
	c.Channels = valueOr(o.Channels, 1)
	return c.Change(pixels.Grayscale)
}

// RandomGrayscale converts the image to grayscale with probability P. The number of channels is unchanged.
type RandomGrayscale struct {
	P  *float64 // the probability, 0.1 by default
	V2 bool
}

func (o RandomGrayscale) check(s *imageInfo) error {
	return cmp.Or(s.requirePicture(), checkProbability(o.P))
}

func (o RandomGrayscale) apply(c *canvas.Canvas) error {
	if !randomBool(c, valueOr(o.P, 0.1)) {
		return nil
	}
	return c.Change(pixels.Grayscale)
}

// RandomSolarize inverts all pixel values at or above Threshold, with probability P.
type RandomSolarize struct {
	Threshold float64  // the lowest value to invert, on a scale where white is 255
	P         *float64 // the probability, 0.5 by default
	V2        bool
}

func (o RandomSolarize) check(s *imageInfo) error {
	if s.Form == Bytes && o.Threshold != float64(byte(o.Threshold)) {
		return fmt.Errorf("invalid Threshold %v: must be an integer between 0 and 255 for a tensor", o.Threshold)
	}
	return cmp.Or(s.require8Bit(), checkWithin("Threshold", o.Threshold, -maxArg, maxArg), checkProbability(o.P))
}

func (o RandomSolarize) apply(c *canvas.Canvas) error {
	p := valueOr(o.P, 0.5)
	if o.V2 { // v1 compares in float64
		p = float64(float32(p))
	}
	if float64(c.Rand.Float32()) >= p {
		return nil
	}
	return c.Change(func(m *pixels.Image) { pixels.Solarize(m, o.Threshold) })
}

// GaussianBlur blurs the image with a random standard deviation. Unlike the other operations, it
// does not match torchvision bit for bit: a few values differ by 1/255.
type GaussianBlur struct {
	KernelWidth, KernelHeight int    // the kernel size in pixels; both must be odd
	Sigma                     *Range // the standard deviation in pixels, 0.1 to 2 by default
	V2                        bool
}

func (o GaussianBlur) check(s *imageInfo) error {
	const maxKernel = 1023
	if o.KernelWidth%2 != 1 || o.KernelHeight%2 != 1 || max(o.KernelWidth, o.KernelHeight) > maxKernel {
		return fmt.Errorf("invalid KernelWidth %d or KernelHeight %d: both must be odd numbers between 1 and %d",
			o.KernelWidth, o.KernelHeight, maxKernel)
	}
	return cmp.Or(s.require8Bit(), o.Sigma.check("Sigma", minPositiveArg, maxArg))
}

func (o GaussianBlur) apply(c *canvas.Canvas) error {
	sigma := valueOr(o.Sigma, Range{0.1, 2}).sample(c)
	if size := c.Size(); o.KernelWidth/2 >= size.X || o.KernelHeight/2 >= size.Y {
		return fmt.Errorf("GaussianBlur: image size %d×%d is too small for a %d×%d kernel; use a smaller kernel",
			size.X, size.Y, o.KernelWidth, o.KernelHeight)
	}
	return c.Replace(func(dst, src *pixels.Image) { pixels.Blur(dst, src, o.KernelWidth, o.KernelHeight, sigma, sigma) })
}

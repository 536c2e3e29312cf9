package augment

import (
	"cmp"
	"errors"
	"fmt"
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
	"github.com/shardfeed/shardfeed/internal/torchrand/normal"
)

// ToBytes converts the image to [Bytes], as PILToTensor and v2.ToImage do.
type ToBytes struct{}

func (ToBytes) check(s *imageInfo) error {
	err := s.require8Bit()
	s.Form = Bytes
	return err
}

func (ToBytes) apply(c *canvas.Canvas) error {
	c.Tensor = true
	return nil
}

// ToFloats converts the image to [Floats] from 0 to 1. It divides by 255, as ToTensor does.
type ToFloats struct {
	Multiply bool // multiplies by 1/255 instead, as v2.ToDtype does. The last bit can differ.
}

func (ToFloats) check(s *imageInfo) error {
	if s.Form == Floats {
		return errors.New("the image has already been converted to floats; remove the second conversion")
	}
	s.Form = Floats
	return nil
}

func (o ToFloats) apply(c *canvas.Canvas) error {
	c.ToFloats(o.Multiply)
	return nil
}

// Normalize replaces each value with (value-Mean)/Std. It must come after [ToFloats].
type Normalize struct {
	Mean, Std []float64 // one value per channel, or a single value for all channels
}

func (o Normalize) check(s *imageInfo) error {
	if s.Form != Floats {
		return errors.New("normalization requires a floating-point image; add ToFloats before Normalize")
	}
	if slices.ContainsFunc(o.Std, func(v float64) bool { return float32(v) == 0 }) {
		return fmt.Errorf("invalid Std %v: values must not be zero", o.Std)
	}
	return cmp.Or(checkChannels("Mean", o.Mean, s.Channels), checkChannels("Std", o.Std, s.Channels))
}

func (o Normalize) apply(c *canvas.Canvas) error {
	c.Normalize(pixels.Norm{Mean: broadcastChannels(o.Mean), Std: broadcastChannels(o.Std)})
	return nil
}

// RandomErasing overwrites a random rectangle of the image with probability P. It must come after
// [ToBytes] or [ToFloats], unless V2 is set, in which case it also accepts a [Picture].
type RandomErasing struct {
	P     *float64  // the probability, 0.5 by default
	Scale *Range    // the fraction of the image area to erase, 0.02 to 0.33 by default
	Ratio *Range    // the box's height/width, 0.3 to 3.3 by default
	Value []float64 // the fill value, either one per channel or one for all channels; 0 by default
	Noise bool      // fills the box with standard normal noise instead of Value
	V2    bool
}

func (o RandomErasing) check(s *imageInfo) error {
	if s.Form == Picture && !o.V2 {
		return errors.New("RandomErasing requires a tensor; convert the image with ToFloats or ToBytes first")
	}
	s.mayBeErased = s.Form == Floats
	return cmp.Or(checkProbability(o.P), o.Scale.check("Scale", 0, 1), o.Ratio.check("Ratio", minPositiveArg, maxArg), o.checkValue(s))
}

func (o RandomErasing) checkValue(s *imageInfo) error {
	if o.Noise || len(o.Value) == 0 {
		return nil
	}
	if s.Form != Floats && (slices.Min(o.Value) < 0 || slices.Max(o.Value) > 255) {
		return fmt.Errorf("invalid Value %v: must be between 0 and 255 for a uint8 image", o.Value)
	}
	return checkChannels("Value", o.Value, s.Channels)
}

func (o RandomErasing) apply(c *canvas.Canvas) error {
	if !randomBool(c, valueOr(o.P, 0.5)) {
		return nil
	}
	// The ratio is height/width here, so sampleBoxSize returns a transposed size.
	whole := c.Size()
	transposed, ok, err := sampleBoxSize(c, valueOr(o.Scale, Range{0.02, 0.33}), valueOr(o.Ratio, Range{0.3, 3.3}), func(t image.Point) bool {
		return t.X < whole.Y && t.Y < whole.X
	})
	if !ok || err != nil {
		return err
	}
	size := image.Pt(transposed.Y, transposed.X)
	values, err := o.fillValues(c, size)
	if err != nil {
		return err
	}
	return c.Erase(canvas.Patch{Box: placeRandomly(c, size), Values: values, Noise: o.Noise})
}

// fillValues returns the values that overwrite an erased box of the given size: random noise for every pixel if
// o.Noise is set, or else one constant per channel.
func (o RandomErasing) fillValues(c *canvas.Canvas, size image.Point) ([]float32, error) {
	if o.Noise {
		values := c.Values(c.Channels * size.X * size.Y)
		if !normal.Fill(values, &c.Rand) {
			return values, c.Doubt("PyTorch's random number generator would cache a normal sample for its next call")
		}
		return values, nil
	}
	var perChannel [3]float32
	if len(o.Value) > 0 {
		perChannel = broadcastChannels(o.Value)
	}
	values := c.Values(c.Channels)
	copy(values, perChannel[:])
	return values, nil
}

package augment

import (
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// valueOr returns *field, or fallback if field is nil.
func valueOr[T any](field *T, fallback T) T {
	if field == nil {
		return fallback
	}
	return *field
}

// checkWithin returns an error unless low <= value <= high. name is the field name to use in the error message.
func checkWithin[T int | float64](name string, value, low, high T) error {
	if low <= value && value <= high {
		return nil
	}
	return fmt.Errorf("invalid %s value %v: must be between %v and %v", name, value, low, high)
}

func checkProbability(p *float64) error { return checkWithin("P", valueOr(p, 0), 0, 1) }

// randomBool returns true with probability p, using the canvas's random number generator.
func randomBool(c *canvas.Canvas, p float64) bool { return c.Rand.Float32() < float32(p) }

// Bounds for arguments that have no natural minimum or maximum.
const (
	minPositiveArg = 1e-6
	maxArg         = 1e6
	// maxSide is the limit, in pixels, for padding and for the shorter side of a resized image.
	maxSide = 1 << 16
)

// Range is the interval, as minimum and maximum, from which a random value is sampled.
type Range [2]float64

// check returns an error unless r is nil or low <= r[0] <= r[1] <= high. name is the field name to use in the error
// message.
func (r *Range) check(name string, low, high float64) error {
	if r == nil {
		return nil
	}
	if low <= r[0] && r[0] <= r[1] && r[1] <= high {
		return nil
	}
	return fmt.Errorf("invalid %s range %v: must satisfy %v <= min <= max <= %v", name, *r, low, high)
}

// sample returns a uniformly distributed random number in r, using the canvas's random number generator.
func (r Range) sample(c *canvas.Canvas) float64 {
	return float64(c.Rand.Uniform(float32(r[0]), float32(r[1])))
}

// Color is an RGB color with values from 0 to 255. For a single-channel image, the three values must be equal.
type Color [3]int

func (f Color) check(s *imageInfo) error {
	if min(f[0], f[1], f[2]) < 0 || max(f[0], f[1], f[2]) > 255 {
		return fmt.Errorf("invalid Fill color %v: values must be between 0 and 255", f)
	}
	if s.Channels == 1 && f != (Color{f[0], f[0], f[0]}) {
		return fmt.Errorf("invalid Fill color %v: all three values must be equal for a single-channel image", f)
	}
	return nil
}

func (f Color) bytes() pixels.Color { return pixels.Color{byte(f[0]), byte(f[1]), byte(f[2])} }

// Interpolation selects one of Pillow's resampling filters.
type Interpolation string

// These are the supported filters. Bilinear and Bicubic apply antialiasing when resizing.
const (
	Nearest  Interpolation = "nearest"
	Bilinear Interpolation = "bilinear"
	Bicubic  Interpolation = "bicubic"
)

func (i Interpolation) check() error {
	switch i {
	case "", Nearest, Bilinear, Bicubic:
		return nil
	}
	return fmt.Errorf("invalid Interpolation %q: must be nearest, bilinear or bicubic", i)
}

// filterOr returns the pixels.Filter that corresponds to i, or fallback if i is empty.
func (i Interpolation) filterOr(fallback pixels.Filter) pixels.Filter {
	switch i {
	case Nearest:
		return pixels.Nearest
	case Bilinear:
		return pixels.Bilinear
	case Bicubic:
		return pixels.Bicubic
	}
	return fallback
}

// checkChannels returns an error unless values contains either one value per channel or a single value, and every
// value is finite as a float32.
func checkChannels(name string, values []float64, channels int) error {
	if len(values) != 1 && len(values) != channels {
		return fmt.Errorf("%s has %d values, but the image has %d channels; specify a single value or one per channel",
			name, len(values), channels)
	}
	for _, v := range values {
		if !(math.Abs(v) <= math.MaxFloat32) {
			return fmt.Errorf("invalid %s %v: all values must be finite", name, values)
		}
	}
	return nil
}

// broadcastChannels converts values to one float32 per RGB channel. A single value is repeated for all three
// channels.
func broadcastChannels(values []float64) (perChannel [3]float32) {
	for i := range perChannel {
		perChannel[i] = float32(values[i%len(values)])
	}
	return perChannel
}

// round rounds x to the nearest integer, with ties to even, like Python's round.
func round(x float64) int { return int(math.RoundToEven(x)) }

package images

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Mode is the color mode of decoded images.
type Mode string

// These are the supported modes.
const (
	RGB    Mode = "rgb"
	RGBA   Mode = "rgba"
	Gray   Mode = "gray"
	Labels Mode = "labels"
)

func (m Mode) channels() int {
	switch m {
	case Gray, Labels:
		return 1
	case RGBA:
		return 4
	}
	return 3
}

// Interpolation selects the filter for resizing.
type Interpolation string

// These are the supported filters.
const (
	Bilinear Interpolation = "bilinear"
	Bicubic  Interpolation = "bicubic"
	Nearest  Interpolation = "nearest"
)

var (
	pixelTypes = []batch.Type{batch.Uint8, batch.Uint16, batch.Float16, batch.BFloat16, batch.Float32}
	labelTypes = []batch.Type{batch.Uint8, batch.Uint16, batch.Int16, batch.Int32, batch.Int64, batch.Float32}
)

// valueType returns the element type of decoded images: d.Type if it is set, or else the default for d.Mode.
func (d Decoder) valueType() batch.Type {
	if d.Mode == Labels {
		return cmp.Or(d.Type, batch.Int64)
	}
	return cmp.Or(d.Type, batch.Uint8)
}

// validate returns an error if the decoder's options are invalid or conflict with each other.
func (d Decoder) validate() error {
	types := pixelTypes
	if d.Mode == Labels {
		types = labelTypes
	}
	switch {
	case !slices.Contains([]Mode{"", RGB, RGBA, Gray, Labels}, d.Mode):
		return fmt.Errorf("images: invalid Decoder.Mode %q: must be rgb, rgba, gray or labels", d.Mode)
	case !slices.Contains([]Interpolation{"", Bilinear, Bicubic, Nearest}, d.Interpolation):
		return fmt.Errorf("images: invalid Decoder.Interpolation %q: must be bilinear, bicubic or nearest", d.Interpolation)
	case d.Mode == Labels && cmp.Or(d.Interpolation, Nearest) != Nearest:
		return fmt.Errorf("images: Decoder.Interpolation %q cannot be used with label masks; omit it, or use nearest",
			d.Interpolation)
	case !slices.Contains(types, d.valueType()):
		return fmt.Errorf("images: invalid Decoder.Type %v for mode %s: must be one of %v", d.Type, cmp.Or(d.Mode, RGB), types)
	case d.Resize != 0 && (d.Crop != nil || d.Height < 1):
		return errors.New("images: Decoder.Resize requires an output size (height and width), " +
			"and cannot be combined with Decoder.Crop")
	case d.Resize != 0 && (d.Resize < max(d.Height, d.Width) || d.Resize > 1<<16):
		return fmt.Errorf("images: invalid Decoder.Resize %d for a %d×%d crop: the shorter side after resizing must be between %d and %d pixels",
			d.Resize, d.Width, d.Height, max(d.Height, d.Width), 1<<16)
	}
	return cmp.Or(d.validateNorm("Mean", d.Mean), d.validateNorm("Std", d.Std), d.validateAugment())
}

// validateNorm validates the values of a normalization option. name is the option's name, "Mean" or "Std".
func (d Decoder) validateNorm(name string, values []float64) error {
	switch channels := d.Mode.channels(); {
	case values == nil:
		return nil
	case d.Mode == Labels:
		return fmt.Errorf("images: Decoder.%s cannot be used with label masks", name)
	case len(values) != channels && len(values) != 1:
		return fmt.Errorf("images: Decoder.%s has %d values, but mode %s has %d channels; specify one value per channel",
			name, len(values), cmp.Or(d.Mode, RGB), channels)
	case slices.ContainsFunc(values, func(v float64) bool { return !(math.Abs(v) <= math.MaxFloat32) }):
		return fmt.Errorf("images: invalid Decoder.%s %v: all values must be finite", name, values)
	case name == "Std" && float32(slices.Min(values)) <= 0:
		return fmt.Errorf("images: invalid Decoder.Std %v: all values must be positive", values)
	case !value.IsFloat(d.valueType()):
		return fmt.Errorf("images: normalizing with Decoder.Mean and Decoder.Std requires a floating-point type, "+
			"but got %v; set Decoder.Type to float32, float16 or bfloat16", d.valueType())
	}
	return nil
}

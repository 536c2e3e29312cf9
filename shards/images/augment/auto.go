package augment

import (
	"cmp"
	"image"
	"math"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
	"github.com/shardfeed/shardfeed/internal/torchrand"
)

// RandAugment applies random operations with a fixed magnitude. It chooses among identity, shear and
// translation along each axis, rotation, brightness, saturation, contrast, sharpness, posterize,
// solarize, autocontrast and equalize.
type RandAugment struct {
	Ops           *int          // the number of operations to apply, 2 by default
	Magnitude     *int          // the strength of the operations, from 0 to Bins-1; 9 by default
	Bins          *int          // the number of magnitudes, 31 by default
	Interpolation Interpolation // Nearest by default
	Fill          Color         // the color of areas outside the transformed image
	RoundColors   bool          // see ColorJitter.RoundColors; also selects the autocontrast of Pillow 13.1
	V2            bool
}

const (
	defaultBins = 31
	maxBins     = 1 << 14
	maxOps      = 1000
)

func (o RandAugment) check(s *imageInfo) error {
	bins := valueOr(o.Bins, defaultBins)
	return cmp.Or(
		s.requirePicture(),
		checkWithin("Ops", valueOr(o.Ops, 2), 0, maxOps),
		checkWithin("Bins", bins, 2, maxBins),
		checkWithin("Magnitude", valueOr(o.Magnitude, 9), 0, bins-1),
		o.Interpolation.check(),
		o.Fill.check(s),
	)
}

func (o RandAugment) apply(c *canvas.Canvas) error {
	p := policy{
		shear: 0.3, degrees: 30, enhance: 0.9, maxDroppedBits: 4,
		shiftX: float32(150. / 331 * float64(c.Size().X)),
		shiftY: float32(150. / 331 * float64(c.Size().Y)),
		bins:   valueOr(o.Bins, defaultBins), filter: o.Interpolation.filterOr(pixels.Nearest), fill: o.Fill.bytes(), v2: o.V2,
		roundColors: o.RoundColors,
	}
	for range valueOr(o.Ops, 2) {
		if err := p.apply(c, randomOpKind(c), valueOr(o.Magnitude, 9)); err != nil {
			return err
		}
	}
	return nil
}

// TrivialAugmentWide applies one of the operations of [RandAugment], with a random magnitude from a
// wider range.
type TrivialAugmentWide struct {
	Bins          *int          // the number of magnitudes, 31 by default
	Interpolation Interpolation // Nearest by default
	Fill          Color         // the color of areas outside the transformed image
	RoundColors   bool          // see ColorJitter.RoundColors; also selects the autocontrast of Pillow 13.1
	V2            bool
}

func (o TrivialAugmentWide) check(s *imageInfo) error {
	return cmp.Or(
		s.requirePicture(),
		checkWithin("Bins", valueOr(o.Bins, defaultBins), 2, maxBins),
		o.Interpolation.check(),
		o.Fill.check(s),
	)
}

func (o TrivialAugmentWide) apply(c *canvas.Canvas) error {
	p := policy{
		shear: 0.99, degrees: 135, enhance: 0.99, maxDroppedBits: 6, shiftX: 32, shiftY: 32,
		bins: valueOr(o.Bins, defaultBins), filter: o.Interpolation.filterOr(pixels.Nearest), fill: o.Fill.bytes(), v2: o.V2,
		roundColors: o.RoundColors,
	}
	chosen := randomOpKind(c)
	bin := 0
	if shearX <= chosen && chosen <= solarize {
		bin = c.Rand.IntN(p.bins)
	}
	return p.apply(c, chosen, bin)
}

// opKind identifies one of the operations that RandAugment chooses from. The values are in torchvision's order.
type opKind int

const (
	identity opKind = iota
	shearX
	shearY
	translateX
	translateY
	rotate
	brightness
	saturation
	contrast
	sharpness
	posterize
	solarize
	autoContrast
	equalize
	numOpKinds
)

func randomOpKind(c *canvas.Canvas) opKind { return opKind(c.Rand.IntN(int(numOpKinds))) }

// policy contains the settings of RandAugment or TrivialAugmentWide: the maximum magnitude of each operation, and the
// arguments that all operations share.
type policy struct {
	shear, shiftX, shiftY, degrees, enhance float32
	maxDroppedBits                          int

	bins        int
	filter      pixels.Filter
	fill        pixels.Color
	v2          bool
	roundColors bool
}

// apply runs the chosen operation on c. bin selects its magnitude, from 0 (weakest) to p.bins-1 (strongest).
func (p *policy) apply(c *canvas.Canvas, chosen opKind, bin int) error {
	switch chosen {
	case shearX:
		return p.applyShear(c, p.signedMagnitude(c, p.shear, bin), 0)
	case shearY:
		return p.applyShear(c, 0, p.signedMagnitude(c, p.shear, bin))
	case translateX:
		return p.translate(c, image.Pt(int(p.signedMagnitude(c, p.shiftX, bin)), 0))
	case translateY:
		return p.translate(c, image.Pt(0, int(p.signedMagnitude(c, p.shiftY, bin))))
	case rotate:
		degrees := p.signedMagnitude(c, p.degrees, bin)
		return c.Replace(func(dst, src *pixels.Image) { pixels.Rotate(dst, src, degrees, p.filter, p.fill) })
	case brightness, saturation, contrast, sharpness:
		return p.enhanceColors(c, chosen, 1+p.signedMagnitude(c, p.enhance, bin))
	case posterize:
		return c.Change(func(m *pixels.Image) { pixels.Posterize(m, p.posterizeBits(bin)) })
	case solarize:
		return c.Change(func(m *pixels.Image) { pixels.Solarize(m, p.solarizeThreshold(bin)) })
	case autoContrast:
		return c.Change(func(m *pixels.Image) { pixels.AutoContrast(m, p.roundColors) })
	case equalize:
		return c.Change(pixels.Equalize)
	}
	return nil
}

// signedMagnitude maps bin linearly from [0, p.bins-1] to [0, largest], and negates the result with probability 0.5.
func (p *policy) signedMagnitude(c *canvas.Canvas, largest float32, bin int) float64 {
	var negative bool
	if p.v2 {
		negative = c.Rand.Float32() <= 0.5
	} else {
		negative = c.Rand.IntN(2) == 1
	}
	magnitude := float64(torchrand.Linspace(0, largest, p.bins, bin))
	if negative {
		return -magnitude
	}
	return magnitude
}

// posterizeBits returns the number of bits per channel that posterize keeps at the given magnitude bin.
func (p *policy) posterizeBits(bin int) int {
	lost := float32(bin) / float32(float64(p.bins-1)/float64(p.maxDroppedBits))
	if p.v2 {
		return round(float64(8 - lost))
	}
	return 8 - round(float64(lost))
}

// solarizeThreshold returns the lowest pixel value that solarize inverts at the given magnitude bin.
func (p *policy) solarizeThreshold(bin int) float64 {
	if p.v2 {
		return 255 * float64(torchrand.Linspace(1, 0, p.bins, bin))
	}
	return float64(torchrand.Linspace(255, 0, p.bins, bin))
}

func (p *policy) enhanceColors(c *canvas.Canvas, chosen opKind, factor float64) error {
	switch chosen {
	case brightness:
		return c.Change(func(m *pixels.Image) { pixels.Brightness(m, factor, p.roundColors) })
	case saturation:
		return c.Change(func(m *pixels.Image) { pixels.Saturation(m, factor, p.roundColors) })
	case contrast:
		return c.Change(func(m *pixels.Image) { pixels.Contrast(m, factor, p.roundColors) })
	}
	return c.Replace(func(dst, src *pixels.Image) { pixels.Sharpness(dst, src, factor, p.roundColors) })
}

func (p *policy) translate(c *canvas.Canvas, by image.Point) error {
	return p.affine(c, [6]float64{1, 0, float64(-by.X), 0, 1, float64(-by.Y)})
}

// applyShear shears the image around its top-left corner. x and y are the horizontal and vertical slopes, one of
// which must be 0.
//
// torchvision converts the slope to an angle and back, which can change its least significant bits. This only affects
// the result if a sampled position falls exactly on one of Pillow's rounding boundaries.
func (p *policy) applyShear(c *canvas.Canvas, x, y float64) error {
	slope := math.Abs(x + y)
	onBoundary := slope != 0 && math.Mod(slope*(1<<12), 1) == 0
	if p.filter == pixels.Nearest { // Pillow rounds slope and slope/2 to 16 fractional bits
		onBoundary = math.Mod(slope*(1<<16), 1) == 0.5 || math.Mod(slope*(1<<15), 1) == 0.5
	}
	if onBoundary {
		if err := c.Doubt("the result of the shear depends on platform-specific rounding of tan"); err != nil {
			return err
		}
	}
	return p.affine(c, [6]float64{1, x, 0, y, 1, 0})
}

func (p *policy) affine(c *canvas.Canvas, matrix [6]float64) error {
	return c.Replace(func(dst, src *pixels.Image) { pixels.Affine(dst, src, matrix, p.filter, p.fill) })
}

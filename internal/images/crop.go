package images

import (
	"cmp"
	"image"
	"math"
	"math/rand/v2"
)

// Crop selects the region of an image of size from that a [Decoder] resizes to the output size, to.
type Crop func(epoch, sample int, from, to image.Point) image.Rectangle

// Center returns a Crop that matches torchvision's Resize(shorter) followed by CenterCrop.
func Center(shorter int) Crop {
	return func(_, _ int, from, to image.Point) image.Rectangle {
		x, y := float64(from.X)/float64(to.X), float64(from.Y)/float64(to.Y)
		scale := min(x, y)
		if shorter > 0 {
			scale = min(scale, float64(min(from.X, from.Y))/float64(shorter))
		}
		return centeredRect(from, scale*float64(to.X), scale*float64(to.Y))
	}
}

// Random returns a Crop like torchvision's RandomResizedCrop with its default ranges.
func Random(source func(epoch, sample int) *rand.Rand) Crop {
	return RandomWithin(source, [2]float64{}, [2]float64{})
}

// RandomWithin is like [Random], but with ranges for the area and the aspect ratio. A zero array selects the default.
func RandomWithin(source func(epoch, sample int) *rand.Rand, scale, ratio [2]float64) Crop {
	scale, ratio = cmp.Or(scale, [2]float64{0.08, 1}), cmp.Or(ratio, [2]float64{3. / 4, 4. / 3})
	center := math.Sqrt(ratio[0] * ratio[1])
	spread := math.Log(ratio[1] / center)
	return func(epoch, sample int, from, _ image.Point) image.Rectangle {
		r := source(epoch, sample)
		for range 10 {
			// The conversions prevent fused multiply-adds on arm64, which would round differently.
			area := float64(from.X*from.Y) * (scale[0] + float64((scale[1]-scale[0])*r.Float64()))
			shape := center * math.Exp((2*float64(r.Float64())-1)*spread)
			width, height := int(math.Round(math.Sqrt(area*shape))), int(math.Round(math.Sqrt(area/shape)))
			widthFits := 0 < width && width <= from.X
			heightFits := 0 < height && height <= from.Y
			if widthFits && heightFits {
				at := image.Pt(r.IntN(from.X-width+1), r.IntN(from.Y-height+1))
				return image.Rectangle{at, at.Add(image.Pt(width, height))}
			}
		}
		// No attempt fit, so fall back to the largest centered region with an allowed aspect ratio.
		return centeredRect(from, min(float64(from.X), float64(from.Y)*ratio[1]), min(float64(from.Y), float64(from.X)/ratio[0]))
	}
}

// centeredRect returns a width×height rectangle at the center of an image. The dimensions are rounded to whole
// pixels, and clamped between 1 and imageSize.
func centeredRect(imageSize image.Point, width, height float64) image.Rectangle {
	size := image.Pt(min(max(int(math.Round(width)), 1), imageSize.X), min(max(int(math.Round(height)), 1), imageSize.Y))
	at := imageSize.Sub(size).Div(2)
	return image.Rectangle{at, at.Add(size)}
}

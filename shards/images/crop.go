package images

import (
	"cmp"
	"image"
	"math"
	"math/rand/v2"
)

// Crop returns the part of an image to use. The Decoder resizes it.
//
// The size of the file's image is from, and the size of the result is to, both in
// pixels. Crop may be called by several goroutines at once.
type Crop func(epoch, sample int, from, to image.Point) image.Rectangle

// Center returns a Crop that chooses the middle of an image, as torchvision's
// Resize(shorter) and CenterCrop do, to the nearest pixel. For images of 224×224
// pixels, shorter is usually 256. If shorter is 0, or if the result doesn't fit into
// the resized image, Center chooses the largest part with the right aspect ratio.
// Decoder.Resize comes closer to torchvision, but a few values may differ by 1. For
// its exact pixels, use [Recipe].
func Center(shorter int) Crop {
	return func(_, _ int, from, to image.Point) image.Rectangle {
		x, y := float64(from.X)/float64(to.X), float64(from.Y)/float64(to.Y)
		scale := min(x, y)
		if shorter > 0 {
			scale = min(scale, float64(min(from.X, from.Y))/float64(shorter))
		}
		return middle(from, scale*float64(to.X), scale*float64(to.Y))
	}
}

// Random returns a Crop that chooses a random part of an image, as torchvision's
// RandomResizedCrop does for training. The part has 8 to 100 % of the area and an
// aspect ratio from 3:4 to 4:3. Use sampler.Rand as the source to get the same parts
// in every run, with any number of ranks and workers.
func Random(source func(epoch, sample int) *rand.Rand) Crop {
	return RandomWithin(source, [2]float64{}, [2]float64{})
}

// RandomWithin is like [Random] with other limits. scale has the least and the largest share of
// the area, and ratio those of width/height. A zero array means the limits of Random.
func RandomWithin(source func(epoch, sample int) *rand.Rand, scale, ratio [2]float64) Crop {
	scale, ratio = cmp.Or(scale, [2]float64{0.08, 1}), cmp.Or(ratio, [2]float64{3. / 4, 4. / 3})
	center := math.Sqrt(ratio[0] * ratio[1])
	spread := math.Log(ratio[1] / center)
	return func(epoch, sample int, from, _ image.Point) image.Rectangle {
		r := source(epoch, sample)
		for range 10 {
			// The conversions keep arm64 from fusing a product with a sum, which would round differently.
			area := float64(from.X*from.Y) * (scale[0] + float64((scale[1]-scale[0])*r.Float64()))
			shape := center * math.Exp((2*float64(r.Float64())-1)*spread)
			width, height := int(math.Round(math.Sqrt(area*shape))), int(math.Round(math.Sqrt(area/shape)))
			if 0 < width && width <= from.X && 0 < height && height <= from.Y {
				at := image.Pt(r.IntN(from.X-width+1), r.IntN(from.Y-height+1))
				return image.Rectangle{at, at.Add(image.Pt(width, height))}
			}
		}
		// The image is narrow: use the largest part with an allowed aspect ratio.
		return middle(from, min(float64(from.X), float64(from.Y)*ratio[1]), min(float64(from.Y), float64(from.X)/ratio[0]))
	}
}

// middle returns the part with the given size in the middle of an image.
func middle(from image.Point, width, height float64) image.Rectangle {
	size := image.Pt(min(max(int(math.Round(width)), 1), from.X), min(max(int(math.Round(height)), 1), from.Y))
	at := from.Sub(size).Div(2)
	return image.Rectangle{at, at.Add(size)}
}

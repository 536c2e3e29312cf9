package images

import (
	"math/rand/v2"

	"github.com/shardfeed/shardfeed/internal/images"
)

// Crop selects the region of an image that a [Decoder] resizes to the output size. It is a
//
//	func(epoch, sample int, from, to image.Point) image.Rectangle
//
// The argument from is the size of the source image, and to is the output size, both in
// pixels. A Crop must be safe for concurrent use.
type Crop = images.Crop

// Center returns a Crop that selects the center of an image. The region matches torchvision's
// Resize(shorter) followed by CenterCrop, to the nearest pixel. For 224×224 output, shorter is
// usually 256. If shorter is 0, or the output is larger than the resized image, Center selects
// the largest region that has the output's aspect ratio.
//
// [Decoder.Resize] matches torchvision more closely, although a few values may still differ by 1.
// For an exact match, use [Recipe].
func Center(shorter int) Crop { return images.Center(shorter) }

// Random returns a Crop that selects a random region for training, like torchvision's
// RandomResizedCrop. The region covers 8% to 100% of the image, and has an aspect ratio between
// 3:4 and 4:3. Pass sampler.Rand as the source to make the crops deterministic, regardless of
// the number of ranks and workers.
func Random(source func(epoch, sample int) *rand.Rand) Crop { return images.Random(source) }

// RandomWithin is like [Random], but with custom ranges. scale is the minimum and maximum fraction of
// the image area, and ratio is the minimum and maximum aspect ratio (width/height). A zero array
// selects the range that Random uses.
func RandomWithin(source func(epoch, sample int) *rand.Rand, scale, ratio [2]float64) Crop {
	return images.RandomWithin(source, scale, ratio)
}

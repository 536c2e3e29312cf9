package images

import (
	"fmt"
	"image"
)

// subpixels is the number of subpixel units per pixel. Crops use these units because scaling a crop from
// Decoder.Frame to the actual image size can produce fractional coordinates. It is a power of two, so that
// floating-point sums of the units are exact.
const subpixels = 256

// chooseCrop calls d.Crop for an image of the given size, and returns the chosen region in subpixel units. If d.Frame
// is set, the region is chosen for that size, and then scaled to the actual image.
func (d Decoder) chooseCrop(size image.Point, epoch, sample int) (image.Rectangle, error) {
	frame := d.Frame
	if frame == (image.Point{}) {
		frame = size
	}
	region := d.Crop(epoch, sample, frame, image.Pt(d.Width, d.Height))
	if region.Empty() || !region.In(image.Rectangle{Max: frame}) {
		return scaleRect(region, subpixels), fmt.Errorf("images: Crop returned rectangle %v, "+
			"which is empty or out of bounds for a %d×%d image", region, frame.X, frame.Y)
	}
	size = size.Mul(subpixels)
	return image.Rect(
		region.Min.X*size.X/frame.X,
		region.Min.Y*size.Y/frame.Y,
		(region.Max.X*size.X+frame.X-1)/frame.X,
		(region.Max.Y*size.Y+frame.Y-1)/frame.Y,
	), nil
}

func scaleRect(r image.Rectangle, factor int) image.Rectangle {
	return image.Rectangle{r.Min.Mul(factor), r.Max.Mul(factor)}
}

// roundOutToPixels converts r from subpixel units to whole pixels, rounding its edges outward.
func roundOutToPixels(r image.Rectangle) image.Rectangle {
	return image.Rectangle{r.Min.Div(subpixels), r.Max.Add(image.Pt(subpixels-1, subpixels-1)).Div(subpixels)}
}

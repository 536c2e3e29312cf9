package images

import (
	"cmp"
	"image"
	"math"

	"github.com/shardfeed/shardfeed/batch"
)

// target describes the desired output of decoding an image: its size, resampling and pixel format.
type target struct {
	width, height int
	// If scaledSize is nonzero, the image is first resized to scaledSize, and then cropped to width×height at offset.
	scaledSize, offset image.Point
	// subpixelBox is the exact source region in subpixel units, relative to the top-left corner of its first pixel.
	// It is zero if the region is aligned to whole pixels.
	subpixelBox   image.Rectangle
	interpolation Interpolation
	orientation   orientation // the EXIF orientation that will be applied after resizing
	flip          bool        // whether to flip the image horizontally

	mode      Mode
	planar    bool
	typ       batch.Type // the element type; 0 means uint8
	mean, std []float64
}

// planResize returns the region to crop from an image, and a description of the output to produce from that region.
// size is the image's size after its EXIF orientation is applied. epoch and sample determine the random crop and
// flip.
func (d Decoder) planResize(size image.Point, epoch, sample int) (region image.Rectangle, out target, err error) {
	out = target{
		width: d.Width, height: d.Height, interpolation: d.Interpolation,
		mode: d.Mode, planar: d.Planar, typ: d.valueType(), mean: d.Mean, std: d.Std,
	}
	exact, flip, err := d.subpixelRegion(size, epoch, sample)
	region, out.flip = roundOutToPixels(exact), flip
	if exact != scaleRect(region, subpixels) {
		out.subpixelBox = exact.Sub(region.Min.Mul(subpixels))
	}
	if d.Resize > 0 {
		region = image.Rectangle{Max: size}
		out.scaledSize, out.offset = d.planCenterCrop(size)
	}
	return region, out, err
}

// planCenterCrop returns the size of an image after torchvision's Resize(d.Resize), and the top-left corner of the
// CenterCrop that follows.
func (d Decoder) planCenterCrop(size image.Point) (scaled, offset image.Point) {
	scaled = size.Mul(d.Resize).Div(max(1, min(size.X, size.Y)))
	half := func(n int) int { return int(math.RoundToEven(float64(n) / 2)) }
	return scaled, image.Pt(half(scaled.X-d.Width), half(scaled.Y-d.Height))
}

// sizeAfterResize returns the size that the source region is resized to, before any final crop.
func (t target) sizeAfterResize() image.Point {
	return cmp.Or(t.scaledSize, image.Pt(t.width, t.height))
}

// filters returns the horizontal and vertical filters for resizing region to t. downscale is the factor by which the
// decoder has already shrunk the image.
func (t target) filters(region image.Rectangle, downscale int) (x, y filter) {
	box := cmp.Or(t.subpixelBox, image.Rectangle{Max: region.Size().Mul(subpixels)})
	margin := image.Pt(region.Min.X%downscale, region.Min.Y%downscale).Mul(subpixels).Add(box.Min)
	by, scaled := float64(downscale*subpixels), t.sizeAfterResize()
	corner := t.orientation.storedPoint(image.Point{}, image.Pt(2, 2))
	return filter{t.interpolation, float64(margin.X) / by, float64(box.Dx()) / by, scaled.X, t.offset.X, t.width, corner.X > 0},
		filter{t.interpolation, float64(margin.Y) / by, float64(box.Dy()) / by, scaled.Y, t.offset.Y, t.height, corner.Y > 0}
}

// sourceRegion returns the rectangle of decoded pixels needed to resize region to t. region is in full-resolution
// coordinates, whereas the result refers to the image after the decoder has shrunk it by the factor downscale.
func (t target) sourceRegion(region image.Rectangle, downscale int) (r image.Rectangle) {
	x, y := t.filters(region, downscale)
	r.Min.X, r.Max.X = x.sourceRange()
	r.Min.Y, r.Max.Y = y.sourceRange()
	return r.Add(region.Min.Div(downscale))
}

// needsPremultiply reports whether colors must be premultiplied by alpha when resizing region. This keeps the colors
// of transparent pixels from bleeding into their neighbors.
func (t target) needsPremultiply(region image.Rectangle) bool {
	return t.mode == RGBA && t.interpolation != Nearest && t.needsResampling(region)
}

// needsResampling reports whether region must be interpolated to produce the output, because its size changes or it
// is not aligned to whole pixels.
func (t target) needsResampling(region image.Rectangle) bool {
	return region.Size() != t.sizeAfterResize() || !t.subpixelBox.Empty()
}

// normCoefficients returns the coefficients that convert a value v of the given channel, between 0 and maxValue, to
// the normalized output value v*factor + addend.
func (t target) normCoefficients(channel int, maxValue float64) (factor, addend float32) {
	mean, std := 0.0, 1.0
	if t.typ == batch.Uint16 {
		return float32(math.MaxUint16 / maxValue), 0
	}
	if len(t.mean) > 0 {
		mean = t.mean[channel%len(t.mean)]
	}
	if len(t.std) > 0 {
		std = t.std[channel%len(t.std)]
	}
	return float32(1 / (maxValue * std)), float32(-mean / std)
}

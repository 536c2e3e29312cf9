package images

import (
	"cmp"
	"image"
	"math"

	"github.com/shardfeed/shardfeed/batch"
)

// target describes the result of decoding an image.
type target struct {
	width, height int
	// Unless scaled is zero, the image is resized to it, and the result is cropped at offset.
	scaled, offset image.Point
	// box is the exact part, in fine steps from the corner of its first pixel. It is zero if the
	// part has whole pixels.
	box           image.Rectangle
	interpolation Interpolation
	turn          orientation // the orientation to apply to the result
	flip          bool        // left to right

	mode      Mode
	planar    bool
	typ       batch.Type // 0 means uint8
	mean, std []float64
}

// target returns the part to resize of an upright image of this size, and what becomes of it.
func (d Decoder) target(size image.Point, epoch, sample int) (part image.Rectangle, to target, err error) {
	to = target{
		width: d.Width, height: d.Height, interpolation: d.Interpolation,
		mode: d.Mode, planar: d.Planar, typ: d.valueType(), mean: d.Mean, std: d.Std,
	}
	exact, flip, err := d.exactPart(size, epoch, sample)
	part, to.flip = touched(exact), flip
	if exact != scaled(part, fine) {
		to.box = exact.Sub(part.Min.Mul(fine))
	}
	if d.Resize > 0 {
		part = image.Rectangle{Max: size}
		to.scaled, to.offset = d.centered(size)
	}
	return part, to, err
}

// centered returns the size of an image after torchvision's Resize, and the corner of its
// CenterCrop.
func (d Decoder) centered(size image.Point) (scaled, offset image.Point) {
	scaled = size.Mul(d.Resize).Div(max(1, min(size.X, size.Y)))
	half := func(n int) int { return int(math.RoundToEven(float64(n) / 2)) }
	return scaled, image.Pt(half(scaled.X-d.Width), half(scaled.Y-d.Height))
}

// resizedTo returns the size to which the part of the image is resized.
func (t target) resizedTo() image.Point { return cmp.Or(t.scaled, image.Pt(t.width, t.height)) }

// filters returns the filters for a part of an image that is decoded smaller by the factor reduced.
func (t target) filters(part image.Rectangle, reduced int) (x, y filter) {
	box := cmp.Or(t.box, image.Rectangle{Max: part.Size().Mul(fine)})
	margin := image.Pt(part.Min.X%reduced, part.Min.Y%reduced).Mul(fine).Add(box.Min)
	by, scaled := float64(reduced*fine), t.resizedTo()
	corner := t.turn.stored(image.Point{}, image.Pt(2, 2))
	return filter{t.interpolation, float64(margin.X) / by, float64(box.Dx()) / by, scaled.X, t.offset.X, t.width, corner.X > 0},
		filter{t.interpolation, float64(margin.Y) / by, float64(box.Dy()) / by, scaled.Y, t.offset.Y, t.height, corner.Y > 0}
}

// sources returns the pixels of the decoded image that the result can depend on.
func (t target) sources(part image.Rectangle, reduced int) (r image.Rectangle) {
	x, y := t.filters(part, reduced)
	r.Min.X, r.Max.X = x.sources()
	r.Min.Y, r.Max.Y = y.sources()
	return r.Add(part.Min.Div(reduced))
}

// blendsAlpha reports whether colors are multiplied by alpha while a part is resized. Otherwise,
// the colors of transparent pixels would show.
func (t target) blendsAlpha(part image.Rectangle) bool {
	return t.mode == RGBA && t.interpolation != Nearest && t.resamples(part)
}

// resamples reports whether the pixels of the result differ from those of a part in size or position.
func (t target) resamples(part image.Rectangle) bool {
	return part.Size() != t.resizedTo() || !t.box.Empty()
}

// norm returns the factor and the addend that make a value of a channel, from 0 to white, a value
// of the result.
func (t target) norm(channel int, white float64) (factor, addend float32) {
	mean, std := 0.0, 1.0
	if t.typ == batch.Uint16 {
		return float32(math.MaxUint16 / white), 0
	}
	if len(t.mean) > 0 {
		mean = t.mean[channel%len(t.mean)]
	}
	if len(t.std) > 0 {
		std = t.std[channel%len(t.std)]
	}
	return float32(1 / (white * std)), float32(-mean / std)
}

package images

import (
	"image"

	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

// decodeResized decodes a file and resizes the upright image. It decodes only what is needed.
// r.Part must lie inside the image, and r.Window inside r.Size.
func (c *codec) decodeResized(dst *pixels.Image, s source, r pixels.Resizing) error {
	_, read, _, err := c.pixels(s, image.Rectangle{Max: s.size}, 1, false)
	if err != nil {
		return err
	}
	var stored, upright pixels.Image
	stored.Reset(s.size.X, s.size.Y)
	for y := range stored.Height {
		copy(stored.Line(y), read(stored.Line(y), 0, y))
	}
	size := s.turn.size(s.size)
	upright.Reset(size.X, size.Y)
	for y := range size.Y {
		for x := range size.X {
			p := s.turn.stored(image.Pt(x, y), s.size)
			copy(upright.Line(y)[4*x:][:4], stored.Line(p.Y)[4*p.X:])
		}
	}
	c.resize(dst, &upright, r)
	return nil
}

// resize is decodeResized for a decoded image.
func (c *codec) resize(dst, src *pixels.Image, r pixels.Resizing) {
	dst.Reset(r.Window.Dx(), r.Window.Dy())
	for i := 3; i < len(src.Pix); i += 4 {
		src.Pix[i] = 255
	}
	kind := [...]Interpolation{pixels.Nearest: Nearest, pixels.Bilinear: Bilinear, pixels.Bicubic: Bicubic}[r.Filter]
	to := target{width: dst.Width, height: dst.Height, scaled: r.Size, offset: r.Window.Min, interpolation: kind, flip: r.Mirror, mode: RGBA}
	c.scale(dst.Pix, rgbLine(src.Pix, 4*src.Width), r.Part, 1, to)
}

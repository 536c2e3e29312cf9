package images

import (
	"image"

	"github.com/shardfeed/shardfeed/internal/images/pixels"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// decodeResized decodes image s, applies its EXIF orientation, and resizes it into dst, matching Pillow or PyTorch
// bit for bit. It decodes only the region that the output depends on. r.Part must lie inside the image, and
// r.Window inside r.Size.
func (c *codec) decodeResized(dst *pixels.Image, s source, r pixels.Resizing) error {
	used := s.orientation.storedRect(sourceRegion(r), s.size)
	m, read, _, err := c.decodePixels(s, used, 1, false)
	if err == nil && !s.strict { // strict mode clips, because Pillow does
		err = s.fitIn8Bits(m)
	}
	if err != nil {
		return err
	}
	if err := dst.Reserve(r.Window.Size()); err != nil {
		return s.wrapMemoryError(err)
	}
	if s.orientation <= 1 {
		c.resizeLines(dst, read, r)
		return nil
	}
	stride := 4 * used.Dx()
	if c.sourceCopy, err = memory.Grow(c.sourceCopy[:0], stride*used.Dy()); err != nil {
		return s.wrapMemoryError(err)
	}
	c.sourceCopy = c.sourceCopy[:stride*used.Dy()]
	for y := range used.Dy() {
		line := c.sourceCopy[y*stride:][:stride]
		copy(line, read(line, used.Min.X, used.Min.Y+y))
	}
	at := func(x, y int) int {
		p := s.orientation.storedPoint(image.Pt(x, y), s.size).Sub(used.Min)
		return p.Y*stride + 4*p.X
	}
	c.resizeLines(dst, func(line []byte, x, y int) []byte {
		from, step := at(x, y), at(x+1, y)-at(x, y)
		for i := 0; i < len(line); i += 4 {
			*(*[4]byte)(line[i:]) = [4]byte(c.sourceCopy[from:])
			from += step
		}
		return line
	}, r)
	return nil
}

// resize crops, resizes and flips src as described by r, and writes the result to dst.
func (c *codec) resize(dst, src *pixels.Image, r pixels.Resizing) {
	c.resizeLines(dst, contiguousReader(src.Pix, src.Width), r)
}

// resizeLines crops, resizes and flips an image into dst, as described by r. It calls read to get the source pixels,
// and only requests those inside sourceRegion(r). It reports whether the filter weights are guaranteed to match
// Pillow's or PyTorch's, which is always true for Nearest, Bilinear and Bicubic.
func (s *scaler) resizeLines(dst *pixels.Image, read lineReader, r pixels.Resizing) (certain bool) {
	dst.Reset(r.Window.Dx(), r.Window.Dy())
	sources := sourceRegion(r)
	if !r.Resamples() {
		for y := range dst.Height {
			copy(dst.Line(y), read(dst.Line(y), sources.Min.X, sources.Min.Y+y))
		}
		if r.Mirror {
			pixels.Mirror(dst)
		}
		return true
	}
	horizontal, vertical := newKernels(r)
	certainAcross := s.x.setExact(&horizontal, r.Mirror, r.Tensor)
	certainDown := s.y.setExact(&vertical, false, r.Tensor)
	s.resample(read, sources, isHeightFirst(r), func(y int, line []byte) { copy(dst.Line(y), line) })
	return certainAcross && certainDown
}

// isHeightFirst reports whether the vertical resize pass should run before the horizontal one. Pillow 13 uses that
// order if the height shrinks by more than twice as many pixels as the width. PyTorch never does.
func isHeightFirst(r pixels.Resizing) bool {
	shrinkage := r.Part.Size().Sub(r.Size)
	return !r.Tensor && !r.WidthFirst && shrinkage.Y > max(2*shrinkage.X, 0)
}

// sourceRegion returns the rectangle of source pixels that can affect the output of r.
func sourceRegion(r pixels.Resizing) (sources image.Rectangle) {
	if !r.Resamples() {
		return r.Window.Add(r.Part.Min)
	}
	horizontal, vertical := newKernels(r)
	sources.Min.X, sources.Max.X = horizontal.sourceRange()
	sources.Min.Y, sources.Max.Y = vertical.sourceRange()
	return sources.Add(r.Part.Min)
}

package images

import (
	"image"
	"sync"

	"github.com/shardfeed/shardfeed/shards/images/internal/baseline"
	"github.com/shardfeed/shardfeed/shards/images/internal/fastpng"
)

// codec decodes images. It reuses its memory.
type codec struct {
	scaler
	fast  baseline.Decoder
	png   fastpng.Decoder
	sums  []uint64 // chroma samples of a line
	line  []uint64 // the YCbCr pixels of a line
	pix   []byte   // the pixels from libjpeg-turbo or libwebp
	small []byte   // the scaled image before it is turned
}

var codecs = sync.Pool{New: func() any { return new(codec) }}

// decode decodes a part of the upright image into dst.
func (c *codec) decode(dst []byte, s source, part image.Rectangle, to target) error {
	if to.mode == Labels {
		return c.decodeLabels(dst, s, part, to)
	}
	stored, small := s.turn.storedPart(part, s.size), s.turn.storedTarget(to)
	reduced := s.reduction(stored, small)
	m, read, reduced, err := c.pixels(s, small.sources(stored, reduced), reduced, to.mode == RGBA)
	if err != nil {
		return err
	}
	if deep := deepPixels(m); deep != nil && to.typ.Size() > 1 {
		scaleDeep(dst, deep, s, part, to)
		return nil
	}
	if s.warn != nil && clipped(m) {
		s.warn("16-bit pixel values above 255 are clipped to 255 when the image is converted to 8 bits")
	}
	if to.mode == Gray {
		read = inGray(read)
	}
	if s.turn <= 1 {
		c.scale(dst, read, part, reduced, to)
		return nil
	}
	c.small = resized(c.small, to.mode.channels()*to.width*to.height)
	c.scale(c.small, read, stored, reduced, small)
	c.turn(dst, c.small, small, to)
	return nil
}

// pixels decodes a file, smaller by the factor reduced, or else by 1. It returns that factor. m and read
// are valid inside used, and their alpha only if that is asked for. m may be nil for a JPEG file.
func (c *codec) pixels(s source, used image.Rectangle, reduced int, alpha bool) (m image.Image, read readLine, factor int, err error) {
	if s.strict && (reduced > 1 || !s.isPlain()) {
		return nil, nil, 1, s.doubt(errNotPlain)
	}
	if s.format == jpegFormat && c.fast.Decode(s.file, used, reduced) && !(s.strict && c.fast.Extreme()) {
		return nil, c.fastLine, reduced, nil
	}
	if s.turbo != nil {
		read, err = c.decodeTurbo(s, reduced)
		return nil, read, reduced, s.doubt(err)
	}
	switch s.format {
	case pngFormat:
		m = c.fastPNG(s.file, used)
	case webpFormat:
		m = c.fastWebP(s, used, alpha)
	}
	if m != nil {
		read, err = c.lines(m)
		return m, read, 1, err
	}
	// Go's decoder for JPEG rounds differently than Pillow's. Its decoder for WebP differs for
	// damaged files, which no checksum reveals.
	if s.strict && (s.format == jpegFormat || s.format == webpFormat) {
		return nil, nil, 1, s.doubt(errNeedsLibrary)
	}
	if m, err = s.format.decode(s.file); err != nil {
		return nil, nil, 1, s.doubt(err)
	}
	if read, err = c.lines(m); err == nil && alpha && s.format == webpFormat {
		read, err = webpAlpha(s.file, read)
	}
	return m, read, 1, err
}

// fastLine is the readLine of a baseline JPEG file.
func (c *codec) fastLine(line []byte, x, y int) []byte { return c.fast.Line(x, y, len(line)/4) }

// FastBaseline reports whether the built-in decoder for baseline JPEG files is available on this CPU.
// The decoder requires x86-64 with AVX2, and does not depend on an external library.
func FastBaseline() bool { return baseline.Available() }

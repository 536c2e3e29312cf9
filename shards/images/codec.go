package images

import (
	"image"
	"sync"

	"github.com/shardfeed/shardfeed/shards/images/internal/baseline"
	"github.com/shardfeed/shardfeed/shards/images/internal/fastpng"
)

// codec decodes and resizes images, reusing its buffers from one image to the next.
type codec struct {
	scaler
	fast  baseline.Decoder
	png   fastpng.Decoder
	sums  []uint64 // the vertically interpolated chroma samples of one line
	line  []uint64 // the packed YCbCr pixels of one line
	pix   []byte   // the output buffer for libjpeg-turbo and libwebp
	small []byte   // the resized image, before the EXIF orientation is applied
}

var codecs = sync.Pool{New: func() any { return new(codec) }}

// decode decodes a region of image s, resizes it as described by out, and writes it to dst. The region's coordinates
// refer to the image after its EXIF orientation is applied.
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

// decodePixels decodes image s with the fastest available decoder. It returns the image, which may be nil for a JPEG
// file, and a function that reads its lines. Only the pixels inside the rectangle needed are valid, and their alpha
// channel is valid only if needAlpha is true.
//
// downscale asks the decoder to shrink the image by that factor. The returned factor equals downscale, or is 1 if the
// decoder does not support downscaling.
func (c *codec) pixels(s source, used image.Rectangle, reduced int, alpha bool) (m image.Image, read readLine, factor int, err error) {
	if s.strict && (reduced > 1 || !s.isPlain()) {
		return nil, nil, 1, s.doubt(errNotPlain)
	}
	if s.format == jpegFormat && c.decodeBaseline(s.file, used, reduced, s.strict) {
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
	// Go's JPEG decoder rounds differently from Pillow's. Go's WebP decoder differs from Pillow's on corrupt files,
	// and WebP has no checksum to detect them.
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

// decodeBaseline tries the built-in baseline JPEG decoder on a region of file, and reports whether it succeeded.
// If strict is true, it also fails if the pixels might differ from libjpeg-turbo's.
func (c *codec) decodeBaseline(file []byte, region image.Rectangle, downscale int, strict bool) bool {
	if !c.fast.Decode(file, region, downscale) {
		return false
	}
	return !strict || !c.fast.Extreme()
}

// readBaselineLine is a lineReader that returns pixels from the built-in baseline JPEG decoder.
func (c *codec) fastLine(line []byte, x, y int) []byte { return c.fast.Line(x, y, len(line)/4) }

// FastBaseline reports whether the built-in decoder for baseline JPEG files is available on this CPU.
// The decoder requires x86-64 with AVX2, and does not depend on an external library.
func FastBaseline() bool { return baseline.Available() }

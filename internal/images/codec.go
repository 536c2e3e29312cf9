package images

import (
	"image"
	"sync"

	"github.com/shardfeed/shardfeed/internal/images/fastjpeg"
	"github.com/shardfeed/shardfeed/internal/images/fastpng"
)

// codec decodes and resizes images, reusing its buffers from one image to the next.
type codec struct {
	scaler
	jpeg      fastjpeg.Decoder
	png       fastpng.Decoder
	chroma    []uint64 // the vertically interpolated chroma samples of one line
	line      []uint64 // the packed YCbCr pixels of one line
	pix       []byte   // the output buffer for libjpeg-turbo and libwebp
	unrotated []byte   // the resized image, before the EXIF orientation is applied

	reserved [noBuffers + 1]int // the largest size that withMemory has allowed for each bufferSet
}

var codecPool = sync.Pool{New: func() any { return new(codec) }}

// decode decodes a region of image s, resizes it as described by out, and writes it to dst. The region's coordinates
// refer to the image after its EXIF orientation is applied.
func (c *codec) decode(dst []byte, s source, region image.Rectangle, out target) error {
	if out.mode == Labels {
		return c.decodeLabels(dst, s, region, out)
	}
	stored, storedOut := s.orientation.storedRect(region, s.size), s.orientation.storedTarget(out)
	downscale := s.downscaleFactor(stored, storedOut)
	m, read, downscale, err := c.decodePixels(s, storedOut.sourceRegion(stored, downscale), downscale, out.mode == RGBA)
	if err != nil {
		return err
	}
	if deep := newPixelReader16(m); deep != nil && out.typ.Size() > 1 {
		return resize16(dst, deep, s, region, out)
	}
	if err := s.fitIn8Bits(m); err != nil {
		return err
	}
	if out.mode == Gray {
		read = withGrayscale(read)
	}
	if s.orientation <= 1 {
		c.scale(dst, read, region, downscale, out)
		return nil
	}
	c.unrotated = ensureLen(c.unrotated, out.mode.channels()*out.width*out.height)
	c.scale(c.unrotated, read, stored, downscale, storedOut)
	c.applyOrientation(dst, c.unrotated, storedOut, out)
	return nil
}

// decodePixels decodes image s with the fastest available decoder. It returns the image, which may be nil for a JPEG
// file, and a function that reads its lines. Only the pixels inside the rectangle needed are valid, and their alpha
// channel is valid only if needAlpha is true.
//
// downscale asks the decoder to shrink the image by that factor. The returned factor equals downscale, or is 1 if the
// decoder does not support downscaling.
func (c *codec) decodePixels(s source, needed image.Rectangle, downscale int, needAlpha bool) (m image.Image, read lineReader, factor int, err error) {
	if s.strict && (downscale > 1 || !s.isPillowCompatible()) {
		return nil, nil, 1, s.wrapStrictError(errIncompatibleFile)
	}
	if s.format == jpegFormat && HasFastJPEG() {
		buffers, size := s.fastJPEGBytes(needed, downscale)
		isDecoded := false
		err := c.withMemory(s, buffers, size, func() { isDecoded = c.decodeFastJPEG(s.file, needed, downscale, s.strict) })
		if isDecoded || err != nil {
			return nil, c.readFastJPEGLine, downscale, err
		}
	}
	if s.turbo != nil {
		read, err = c.decodeTurbo(s, downscale)
		return nil, read, downscale, s.wrapStrictError(err)
	}
	switch s.format {
	case pngFormat:
		err = c.withMemory(s, pngBuffers, s.fastPNGBytes(), func() { m = c.decodeFastPNG(s.file, needed) })
	case webpFormat:
		err = c.withMemory(s, libraryBuffers, s.libwebpBytes(), func() { m = c.decodeWithLibwebp(s, needed, needAlpha) })
	}
	if err != nil {
		return nil, nil, 1, err
	}
	if m != nil {
		read, err = c.lines(m)
		return m, read, 1, err
	}
	// Go's JPEG decoder rounds differently from Pillow's. Go's WebP decoder differs from Pillow's on corrupt files,
	// and WebP has no checksum to detect them.
	if s.strict && (s.format == jpegFormat || s.format == webpFormat) {
		return nil, nil, 1, s.wrapStrictError(errNeedsLibrary)
	}
	if err := c.withMemory(s, noBuffers, s.decodedBytes(), func() { m, err = s.format.decode(s.file) }); err != nil {
		return nil, nil, 1, err
	}
	if err != nil {
		return nil, nil, 1, s.wrapStrictError(err)
	}
	if read, err = c.lines(m); err == nil && needAlpha && s.format == webpFormat {
		read, err = withWebPAlpha(s.file, read)
	}
	return m, read, 1, err
}

// decodeFastJPEG tries the built-in JPEG decoder on a region of file, and reports whether it succeeded.
// If strict is true, it also fails if the pixels might differ from libjpeg-turbo's.
func (c *codec) decodeFastJPEG(file []byte, region image.Rectangle, downscale int, strict bool) bool {
	if !c.jpeg.Decode(file, region, downscale) {
		return false
	}
	return !strict || !c.jpeg.HasExtremeCoefficients()
}

// readFastJPEGLine is a lineReader that returns pixels from the built-in JPEG decoder.
func (c *codec) readFastJPEGLine(line []byte, x, y int) []byte {
	return c.jpeg.Line(x, y, len(line)/4)
}

// HasFastJPEG reports whether the built-in decoder for baseline and progressive JPEG files is available on
// this CPU. The decoder requires x86-64 with AVX2, and does not depend on an external library.
func HasFastJPEG() bool { return fastjpeg.Available() }

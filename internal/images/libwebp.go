package images

import (
	"image"
	"sync"
)

// libwebp wraps the dynamically loaded WebP decoding library.
type libwebp struct {
	path string // the path of the shared library
	// decode decodes a region of an image to RGBA, and reports whether it succeeded. chunks contains the file's alpha
	// chunk, if any, followed by its image chunk. The region must start at even coordinates. Its top-left pixel is
	// written to the start of dst.
	decode func(dst []byte, stride int, chunks []byte, region image.Rectangle) bool
}

// findWebP loads libwebp on the first call, and caches the result. Tests override it.
var findWebP = sync.OnceValues(loadWebP)

// WebPLibrary returns the file name of libwebp, which decodes WebP files. If the library cannot be
// loaded, the error says what to install, and decoding falls back to Go code with identical results.
func WebPLibrary() (string, error) {
	l, err := findWebP()
	if err != nil {
		return "", err
	}
	return l.path, nil
}

// decodeWithLibwebp decodes the needed rectangle of the WebP image s. The alpha channel is valid only if needAlpha is
// true. It returns nil if libwebp is missing, or if the file is unsupported or corrupt.
func (c *codec) decodeWithLibwebp(s source, needed image.Rectangle, needAlpha bool) image.Image {
	l, err := findWebP()
	if err != nil {
		return nil
	}
	w, _, err := openWebP(s.file)
	whole := image.Rectangle{Max: s.size}
	if err != nil || w.imageChunk == nil || w.bounds != whole {
		return nil
	}
	if needed.Empty() || !needed.In(whole) {
		return nil
	}
	chunks := w.imageChunk
	hasSeparateAlpha := w.alpha != nil && !w.lossless
	if hasSeparateAlpha && (needAlpha || s.strict) {
		chunks = w.alphaAndImage
	}
	// Add a margin, because libwebp treats the region's edges as image edges when it interpolates chroma.
	region := needed.Inset(-2).Intersect(whole)
	region.Min.X &^= 1
	region.Min.Y &^= 1
	if s.strict {
		// libwebp stops after the region's last row, but Pillow also fails on corrupt data below it.
		region.Max.Y = s.size.Y
	}
	c.pix = ensureLen(c.pix, 4*s.size.X*s.size.Y)
	m := &image.NRGBA{Pix: c.pix, Stride: 4 * s.size.X, Rect: whole}
	if !l.decode(m.Pix[m.PixOffset(region.Min.X, region.Min.Y):], m.Stride, chunks, region) {
		return nil
	}
	return m
}

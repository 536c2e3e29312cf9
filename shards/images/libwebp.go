package images

import (
	"image"
	"sync"
)

// libwebp is the library of that name.
type libwebp struct {
	name string // of the file
	// decode decodes a part of an image to RGBA, and reports whether it could. chunks has the alpha
	// chunk, if there is one, and then the image chunk. The part must begin at even
	// coordinates. Its first pixel goes to the start of dst.
	decode func(dst []byte, stride int, chunks []byte, part image.Rectangle) bool
}

// findWebP loads libwebp when it is called first. Tests replace it.
var findWebP = sync.OnceValues(loadWebP)

// WebPLibrary returns the file name of libwebp, which decodes WebP files. If the library cannot be
// loaded, the error says what to install, and decoding falls back to Go code with identical results.
func WebPLibrary() (string, error) {
	l, err := findWebP()
	if err != nil {
		return "", err
	}
	return l.name, nil
}

// fastWebP decodes the used part of a WebP file with libwebp. It returns nil if the library is missing,
// or the file is unusual or damaged.
func (c *codec) fastWebP(s source, used image.Rectangle, alpha bool) image.Image {
	l, err := findWebP()
	if err != nil {
		return nil
	}
	w, _, err := openWebP(s.file)
	whole := image.Rectangle{Max: s.size}
	if err != nil || w.chunk == nil || w.area != whole || used.Empty() || !used.In(whole) {
		return nil
	}
	chunks := w.chunk
	if w.alpha != nil && !w.lossless && (alpha || s.strict) {
		chunks = w.withAlpha
	}
	// The library treats the edges of a part as those of an image when it interpolates chroma.
	part := used.Inset(-2).Intersect(whole)
	part.Min.X &^= 1
	part.Min.Y &^= 1
	if s.strict {
		// The library stops after the last row of the part, and Pillow fails for damage below it.
		part.Max.Y = s.size.Y
	}
	c.pix = resized(c.pix, 4*s.size.X*s.size.Y)
	m := &image.NRGBA{Pix: c.pix, Stride: 4 * s.size.X, Rect: whole}
	if !l.decode(m.Pix[m.PixOffset(part.Min.X, part.Min.Y):], m.Stride, chunks, part) {
		return nil
	}
	return m
}

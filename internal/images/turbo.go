package images

import (
	"image"
	"image/jpeg"
	"sync"
)

// turbo wraps the dynamically loaded libjpeg-turbo library.
type turbo struct {
	path string // the path of the shared library
	// header returns the size of a JPEG image, and whether its pixels are CMYK.
	header func(file []byte) (size image.Point, cmyk bool, err error)
	// decode decodes a JPEG file into dst as 4-byte CMYK or RGBA pixels. size is the output size: either the full
	// image size, or 1/2, 1/4 or 1/8 of it, rounded up. warned is true if the library issued a warning.
	decode func(dst, file []byte, size image.Point, cmyk bool) (warned bool, err error)
}

// findTurbo loads libjpeg-turbo on the first call, and caches the result. Tests override it.
var findTurbo = sync.OnceValues(loadTurbo)

// JPEGLibrary returns the file name of libjpeg-turbo, which decodes the JPEG files that the built-in decoder
// does not handle (see HasFastJPEG). If the library cannot be loaded, the error says what to
// install, and decoding falls back to Go's standard library.
func JPEGLibrary() (string, error) {
	t, err := findTurbo()
	if err != nil {
		return "", err
	}
	return t.path, nil
}

// downscaleFactor returns the factor (1, 2, 4 or 8) by which the JPEG decoder should shrink the image before region
// is resized. Downscaling in the decoder is faster but less accurate than Pillow's resize, so the factor leaves at
// least 10 source pixels per output pixel in each dimension. Values then differ by at most 2 out of 255; with 5
// source pixels, they would differ by up to 8 in sharp images.
func (s source) downscaleFactor(region image.Rectangle, out target) int {
	if s.format != jpegFormat || out.scaledSize.X > 0 {
		return 1
	}
	if out.interpolation == Bicubic || out.interpolation == Nearest {
		return 1
	}
	factor := 1
	for !s.isCMYK && factor < 8 && min(region.Dx()/out.width, region.Dy()/out.height) >= 10*2*factor {
		factor *= 2
	}
	return factor
}

// decodeTurbo decodes the JPEG image s with libjpeg-turbo, shrinking it by the factor downscale. It returns a reader
// for the decoded pixels.
func (c *codec) decodeTurbo(s source, downscale int) (lineReader, error) {
	size := s.size.Add(image.Pt(downscale-1, downscale-1)).Div(downscale)
	stride := 4 * size.X
	var pix []byte
	var warned bool
	var err error
	if err := c.withMemory(s, libraryBuffers, stride*size.Y+s.coefficientBytes(), func() {
		c.pix = ensureLen(c.pix, stride*size.Y)
		pix = c.pix
		warned, err = s.turbo.decode(pix, s.file, size, s.isCMYK)
	}); err != nil {
		return nil, err
	}
	if warned && s.strict {
		return nil, ErrNotAsPillow
	}
	if warned {
		// libjpeg-turbo only warns, whether the file has a few harmless stray bytes or half the image is missing. Use
		// image/jpeg to tell these cases apart, because it fails only in the second.
		if err := c.withMemory(s, noBuffers, s.standardJPEGBytes(), func() { _, err = readStandardJPEG(jpeg.Decode, s.file) }); err != nil {
			return nil, err
		}
	}
	if err != nil {
		return nil, err
	}
	if !s.isCMYK {
		return rgbaReader(pix, stride), nil
	}
	return func(line []byte, x, y int) []byte {
		pix := pix[y*stride+4*x:]
		for i := 0; i < len(line); i += 4 {
			setCMYK(line[i:], pix[i], pix[i+1], pix[i+2], pix[i+3])
		}
		return line
	}, nil
}

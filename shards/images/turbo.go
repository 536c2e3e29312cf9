package images

import (
	"bytes"
	"image"
	"image/jpeg"
	"sync"
)

// turbo is libjpeg-turbo.
type turbo struct {
	name string // of the file
	// header returns the size of a JPEG image, and whether its pixels are CMYK.
	header func(file []byte) (size image.Point, cmyk bool, err error)
	// decode decodes an image into dst. Each pixel has 4 bytes: CMYK or RGBA.
	// The size may be a half, a quarter or an eighth of the image's,
	// rounded up. decode returns whether the library gave a warning.
	decode func(dst, file []byte, size image.Point, cmyk bool) (warned bool, err error)
}

// findTurbo loads libjpeg-turbo when it is called first. Tests replace it.
var findTurbo = sync.OnceValues(loadTurbo)

// Library returns the file name of libjpeg-turbo, which decodes the JPEG files that the built-in decoder
// does not handle (see [FastBaseline]). If the library cannot be loaded, the error says what to
// install, and decoding falls back to Go's standard library.
func Library() (string, error) {
	t, err := findTurbo()
	if err != nil {
		return "", err
	}
	return t.name, nil
}

// reduction returns the downscaling factor to use while decoding a JPEG image: 1, 2, 4 or 8. That saves
// time, but is less accurate than Pillow's scaling. If 10 pixels are left for each pixel of the result,
// values differ by up to 2 of 255. With 5 it would be up to 8 in sharp images.
func (s source) reduction(part image.Rectangle, to target) int {
	if s.format != jpegFormat || to.scaled.X > 0 || to.interpolation == Bicubic || to.interpolation == Nearest {
		return 1
	}
	factor := 1
	for !s.cmyk && factor < 8 && min(part.Dx()/to.width, part.Dy()/to.height) >= 10*2*factor {
		factor *= 2
	}
	return factor
}

// decodeTurbo decodes a JPEG file with libjpeg-turbo. The image is smaller by the
// factor reduced.
func (c *codec) decodeTurbo(s source, reduced int) (readLine, error) {
	size := s.size.Add(image.Pt(reduced-1, reduced-1)).Div(reduced)
	stride := 4 * size.X
	c.pix = resized(c.pix, stride*size.Y)
	warned, err := s.turbo.decode(c.pix, s.file, size, s.cmyk)
	if warned && s.strict {
		return nil, ErrNotAsPillow
	}
	if warned {
		// The library warns about a few harmless bytes, and about half an image. The
		// standard library fails only for the second.
		_, err = jpeg.Decode(bytes.NewReader(s.file))
	}
	if err != nil {
		return nil, err
	}
	if !s.cmyk {
		return rgbLine(c.pix, stride), nil
	}
	return func(line []byte, x, y int) []byte {
		pix := c.pix[y*stride+4*x:]
		for i := 0; i < len(line); i += 4 {
			cmyk(line[i:], pix[i], pix[i+1], pix[i+2], pix[i+3])
		}
		return line
	}, nil
}

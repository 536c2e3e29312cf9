package images

import (
	"errors"
	"image/color"
	"strings"
)

// ErrNotAsPillow means that Pillow may give other pixels for a file, or an error or a warning.
var ErrNotAsPillow = errors.New("only Pillow can tell what it makes of this file")

// asPillow reports whether Pillow treats the file as we do, if its pixels are not damaged.
func (s source) asPillow() bool {
	return s.format == jpegFormat || strings.Contains(s.magic, "PNG") || strings.HasSuffix(s.magic, "WEBP")
}

// isRGB reports whether Image.open gives the file the mode "RGB" in Pillow.
func (s source) isRGB() bool {
	if strings.HasSuffix(s.magic, "WEBP") {
		return splitWebP(s.file).alpha == nil
	}
	c, err := s.header(s.file)
	return err == nil && (c.ColorModel == color.YCbCrModel || c.ColorModel == color.RGBAModel)
}

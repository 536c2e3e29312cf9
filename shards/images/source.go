package images

import (
	"errors"
	"fmt"
	"image"
	"image/color"
	"slices"
)

// source is an encoded image.
type source struct {
	*format
	file  []byte
	size  image.Point // in pixels
	turn  orientation
	cmyk  bool   // only set for JPEG files
	turbo *turbo // decodes the file, unless it is nil
	warn  func(string)
	// strict makes codec.pixels return ErrNotAsPillow unless Pillow would certainly give the
	// same pixels, and no error.
	strict bool
}

// open reads the header of a file.
func open(file []byte) (s source, err error) {
	s.file = file
	if len(file) == 0 {
		return s, errors.New("the file is empty")
	}
	i := slices.IndexFunc(formats, func(f *format) bool { return f.matches(file) })
	if i < 0 {
		return s, fmt.Errorf("unknown image format (the file starts with %q); "+
			"convert the file to PNG, or decode it in a transform", file[:min(len(file), 12)])
	}
	if s.format = formats[i]; s.format == jpegFormat {
		if s.turbo, _ = findTurbo(); s.turbo != nil {
			s.size, s.cmyk, err = s.turbo.header(file)
			return s, err
		}
	}
	c, err := s.header(file)
	s.size = image.Pt(c.Width, c.Height)
	s.cmyk = s.format == jpegFormat && c.ColorModel == color.CMYKModel
	return s, err
}

// isRGB reports whether Image.open gives the file the mode "RGB" in Pillow.
func (s source) isRGB() bool { return s.rgb != nil && s.rgb(s.file) }

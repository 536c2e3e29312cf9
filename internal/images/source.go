package images

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"image/color"
	"slices"
)

// source is an encoded image file whose header has been parsed.
type source struct {
	*format
	file        []byte
	size        image.Point // the width and height in pixels, before the EXIF orientation is applied
	orientation orientation
	colorModel  color.Model // nil if the header doesn't specify it
	isCMYK      bool        // whether the file is a CMYK JPEG
	turbo       *turbo      // libjpeg-turbo; nil if it is unavailable or the file is not a JPEG
	// strict makes decoding fail with ErrNotAsPillow unless Pillow is certain to decode the file to the same pixels.
	strict bool
}

// openSource detects the format of an image file and parses its header.
func openSource(file []byte) (s source, err error) {
	s.file = file
	if len(file) == 0 {
		return s, errors.New("the file is empty")
	}
	i := slices.IndexFunc(formats, func(f *format) bool { return f.matches(file) })
	if i < 0 {
		return s, unknownFormatError(file)
	}
	s.format = formats[i]
	if s.format == jpegFormat {
		s.turbo, _ = findTurbo()
		if s.turbo != nil {
			s.size, s.isCMYK, err = s.turbo.header(file)
			return s, err
		}
	}
	c, err := s.header(file)
	s.size, s.colorModel = image.Pt(c.Width, c.Height), c.ColorModel
	s.isCMYK = s.format == jpegFormat && c.ColorModel == color.CMYKModel
	return s, err
}

// unknownFormatError returns the error for a file that is in none of the supported formats.
func unknownFormatError(file []byte) error {
	head := file[:min(len(file), 12)]
	if _, brand, _ := bytes.Cut(head, []byte("ftyp")); slices.Contains([]string{"heic", "heix", "hevc", "heim", "heis"}, string(brand)) {
		return errors.New("the file is a HEIC photo, which is not supported; convert it to JPEG, for example with heif-convert")
	}
	return fmt.Errorf("unknown image format (the file starts with %q); convert the file to PNG "+
		"(a Python transform also accepts the formats of Pillow, unless shardfeed resizes the images)", head)
}

// isRGB reports whether Pillow's Image.open would open the file in mode "RGB".
func (s source) isRGB() bool { return s.hasRGBMode != nil && s.hasRGBMode(s.file) }

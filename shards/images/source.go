package images

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"image"
	"slices"
)

// source is an encoded image.
type source struct {
	*format
	file  []byte
	size  image.Point // in pixels
	turn  orientation
	cmyk  bool   // only set if turbo is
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
		return s, fmt.Errorf("the file is no image of a known format: it starts with %q: convert it to PNG, or decode it in a transform", file[:min(len(file), 12)])
	}
	if s.format = formats[i]; s.format == jpegFormat {
		if s.turbo, _ = findTurbo(); s.turbo != nil {
			s.size, s.cmyk, err = s.turbo.header(file)
			return s, err
		}
	}
	c, err := s.header(file)
	s.size = image.Pt(c.Width, c.Height)
	return s, err
}

// scans returns the number of scans in a JPEG file. It skips other segments, which can
// contain previews, and stops at the end of the image, because cameras append
// videos.
func scans(file []byte) (n int) {
	const startOfScan, endOfImage = 0xda, 0xd9
	for {
		i := bytes.IndexByte(file, 0xff)
		if i < 0 || i+4 > len(file) {
			return n
		}
		file = file[i+1:]
		switch marker := file[0]; {
		case marker == endOfImage:
			return n
		case marker < 0xc0 || marker == 0xff || 0xd0 <= marker && marker < endOfImage:
			continue // pixels, padding, or a marker without a segment
		case marker == startOfScan:
			n++
		}
		file = file[min(1+int(binary.BigEndian.Uint16(file[1:])), len(file)):]
	}
}

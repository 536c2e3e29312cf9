package images

import (
	"errors"
	"fmt"
)

// ErrNotAsPillow indicates that Pillow might decode a file differently, or fail to decode it.
var ErrNotAsPillow = errors.New("shardfeed may decode this image file differently from Pillow")

var (
	errNotPlain     = errors.New("the file is not a valid single-image JPEG, PNG, WebP or PPM file, or it has unusual metadata")
	errNeedsLibrary = errors.New("cannot decode the image with libjpeg-turbo or libwebp: " +
		"the library is unavailable or rejected the file")
)

// pillowPixels is the default of Image.MAX_IMAGE_PIXELS. Pillow warns about larger images.
const pillowPixels = 1 << 30 / 4 / 3

// isPlain reports whether Pillow gives the same pixels as we do, provided that our decoder finds no
// damage in the compressed pixels. Any doubt makes it false, because Pillow can then take the file.
func (s source) isPlain() bool {
	return s.plain != nil && s.size.X*s.size.Y <= pillowPixels && s.plain(s.file)
}

// doubt marks the error of a strict source, because Pillow decodes some damaged files.
func (s source) doubt(err error) error {
	if err == nil || !s.strict || errors.Is(err, ErrNotAsPillow) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrNotAsPillow, err)
}

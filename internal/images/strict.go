package images

import (
	"errors"
	"fmt"
)

// ErrNotAsPillow indicates that Pillow might decode a file differently, or fail to decode it.
var ErrNotAsPillow = errors.New("shardfeed may decode this image file differently from Pillow")

var (
	errIncompatibleFile = errors.New("the file is not a valid single-image JPEG, PNG, WebP or PPM file, or it has unusual metadata")
	errNeedsLibrary     = errors.New("cannot decode the image with libjpeg-turbo or libwebp: " +
		"the library is unavailable or rejected the file")
)

// pillowMaxPixels is the default value of Pillow's Image.MAX_IMAGE_PIXELS. Pillow warns about larger images.
const pillowMaxPixels = 1 << 30 / 4 / 3

// isPillowCompatible reports whether Pillow is certain to decode s to the same pixels as this package, assuming that
// the compressed pixel data is intact. The check is conservative, because callers can fall back to Pillow.
func (s source) isPillowCompatible() bool {
	return s.isCompatible != nil && s.size.X*s.size.Y <= pillowMaxPixels && s.isCompatible(s.file)
}

// wrapStrictError wraps a decoding error in ErrNotAsPillow if s.strict is set, because Pillow can decode some corrupt
// files that this package rejects. It returns nil if err is nil.
func (s source) wrapStrictError(err error) error {
	if err == nil || !s.strict || errors.Is(err, ErrNotAsPillow) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrNotAsPillow, err)
}

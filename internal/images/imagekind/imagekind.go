// Package imagekind recognizes the images that a conversion to 8-bit RGB would damage: segmentation masks, and
// grayscale images with 16 bits per pixel. Batches and Python's rows must agree on these rules.
//
// The functions read headers with image.DecodeConfig, so the caller must link the decoders, as internal/images does.
package imagekind

import (
	"bytes"
	"errors"
	"image"
	"image/color"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// ErrWouldClip indicates that an image has values which the requested output type cannot hold. The file is valid, so
// it must not be skipped as a bad row.
var ErrWouldClip = errors.New("the image has 16-bit pixel values above 255, which would be clipped in 8-bit output")

var (
	wordBoundary = lazy.Regexp(`([a-z])([A-Z])`)
	maskName     = lazy.Regexp(`masks?($|[^a-z])|(^|[^a-z])(seg|segmentation|seg_?map|label_?map|trimap|annotation)s?($|[^a-z])`)
)

// SnakeCase converts a name such as "gtMask" to "gt_mask".
func SnakeCase(name string) string {
	return strings.ToLower(wordBoundary().ReplaceAllString(name, "${1}_${2}"))
}

// NamesMask reports whether the name of an image column says that it contains segmentation masks. It is false for
// names such as "masked_image" and "depth".
func NamesMask(column string) bool { return maskName().MatchString(SnakeCase(column)) }

// HasOneChannel reports whether file is a grayscale or palette image. It returns false if the header cannot be read.
func HasOneChannel(file []byte) bool {
	// PGM, PBM and GIF files always have one channel, so their signatures are enough.
	if bytes.HasPrefix(file, []byte("P5")) || bytes.HasPrefix(file, []byte("P4")) || bytes.HasPrefix(file, []byte("GIF8")) {
		return true
	}
	model := colorModel(file)
	_, isPalette := model.(color.Palette)
	return isPalette || model == color.GrayModel || model == color.Gray16Model
}

// IsReadable reports whether Go can read the header of an image file.
func IsReadable(file []byte) bool { return colorModel(file) != nil }

// IsGray16 reports whether file is a grayscale image with 16 bits per pixel that Go can decode.
func IsGray16(file []byte) bool { return colorModel(file) == color.Gray16Model }

// colorModel returns the color model of an image file, or nil if the header cannot be read.
func colorModel(file []byte) color.Model {
	header, _, err := image.DecodeConfig(bytes.NewReader(file))
	if err != nil {
		return nil
	}
	return header.ColorModel
}

package images

import (
	"bytes"
	"image"
	"image/jpeg"
	"image/png"
	"io"
	"math"

	"golang.org/x/image/bmp"
)

// A format is a kind of image file.
type format struct {
	magic  string // the first bytes; ? stands for any
	header func(file []byte) (image.Config, error)
	decode func(file []byte) (image.Image, error)
	// dense is the most pixels that a byte of a file can stand for, if that is the same in
	// all files.
	dense int
	// exif returns the EXIF data of a file, or nil. If exif is nil, no file has any.
	exif func(file []byte) []byte
	// upright is whether images are turned even if Decoder.Upright isn't set. Pillow
	// does that when it opens TIFF files.
	upright bool
}

var (
	// A block of 8×8 pixels takes at least a bit.
	jpegFormat = &format{"\xff\xd8", reading(jpeg.DecodeConfig), reading(jpeg.Decode), 8 * 64, jpegEXIF, false}

	formats = []*format{
		jpegFormat,
		// Pixels have at least a bit, and deflate makes at most 1032 bytes of one.
		{"\x89PNG\r\n\x1a\n", reading(png.DecodeConfig), reading(png.Decode), 8 * 1032, pngEXIF, false},
		{"RIFF????WEBP", webpHeader, decodeWebP, math.MaxInt, webpEXIF, false},
		// A code of LZW has more than a byte, and stands for at most 4096 pixels.
		{"GIF8", gifHeader, decodeGIF, 4096, nil, false},
		{"BM", reading(bmp.DecodeConfig), reading(bmp.Decode), 8, nil, false},
		{"II*\x00", tiffHeader, decodeTIFF, math.MaxInt, tiffEXIF, true},
		{"MM\x00*", tiffHeader, decodeTIFF, math.MaxInt, tiffEXIF, true},
		{"P4", netpbmHeader, decodeBitmap, 8, nil, false},
		{"P5", netpbmHeader, decodeNetpbm, 1, nil, false},
		{"P6", netpbmHeader, decodeNetpbm, 1, nil, false},
	}
)

// matches reports whether a file has the format.
func (f *format) matches(file []byte) bool {
	if len(file) < len(f.magic) {
		return false
	}
	for i, b := range []byte(f.magic) {
		if b != '?' && b != file[i] {
			return false
		}
	}
	return true
}

// reading returns a function that reads a file in memory.
func reading[T any](read func(io.Reader) (T, error)) func([]byte) (T, error) {
	return func(file []byte) (T, error) { return read(bytes.NewReader(file)) }
}

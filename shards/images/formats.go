package images

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/jpeg"
	"image/png"
	"io"
	"math"

	"golang.org/x/image/bmp"

	"github.com/shardfeed/shardfeed/shards/images/internal/fastpng"
)

// A format describes how to recognize and decode one image file format, such as JPEG.
type format struct {
	magic  string // the signature at the start of the file; '?' matches any byte
	header func(file []byte) (image.Config, error)
	decode func(file []byte) (image.Image, error)
	// maxPixelsPerByte is the format's highest possible compression ratio, or math.MaxInt if there is no fixed bound.
	// It is used to reject headers that declare an impossibly large image.
	dense int
	// exif returns a file's EXIF data, if any. The field is nil for formats without EXIF support.
	exif func(file []byte) []byte
	// alwaysUpright makes the decoder apply the EXIF orientation even if Decoder.Upright is not set, as Pillow does
	// for TIFF files.
	upright bool
	// hasRGBMode reports whether Pillow opens a file in mode "RGB". A nil function counts as false.
	rgb func(file []byte) bool
	// isCompatible reports whether Pillow is certain to accept a file's headers and metadata, and to interpret them
	// as this package does. It does not check the pixel data. A nil function counts as false.
	plain func(file []byte) bool
}

var (
	jpegFormat = &format{
		magic: "\xff\xd8", header: readingJPEG(jpeg.DecodeConfig), decode: readingJPEG(jpeg.Decode),
		dense: 8 * 64, // an 8×8 block takes at least one bit
		exif:  jpegEXIF, rgb: jpegIsRGB, plain: plainJPEG,
	}
	pngFormat = &format{
		magic: fastpng.Signature, header: reading(png.DecodeConfig), decode: reading(png.Decode),
		dense: 8 * 1032, // a pixel takes at least one bit, and deflate compresses at most 1032:1
		exif:  pngEXIF, rgb: pngIsRGB, plain: plainPNG,
	}
	webpFormat = &format{
		magic: "RIFF????WEBP", header: webpHeader, decode: decodeWebP, dense: math.MaxInt,
		exif: webpEXIF, rgb: webpIsRGB, plain: plainWebP,
	}

	formats = []*format{
		jpegFormat,
		pngFormat,
		webpFormat,
		// An LZW code is longer than a byte, and expands to at most 4096 pixels.
		{magic: "GIF8", header: gifHeader, decode: decodeGIF, dense: 4096},
		{magic: "BM", header: reading(bmp.DecodeConfig), decode: reading(bmp.Decode), dense: 8, rgb: bmpIsRGB},
		{magic: "II*\x00", header: tiffHeader, decode: decodeTIFF, dense: math.MaxInt, exif: tiffEXIF, upright: true, rgb: tiffIsRGB},
		{magic: "MM\x00*", header: tiffHeader, decode: decodeTIFF, dense: math.MaxInt, exif: tiffEXIF, upright: true, rgb: tiffIsRGB},
		{magic: "P4", header: netpbmHeader, decode: decodeBitmap, dense: 8},
		{magic: "P5", header: netpbmHeader, decode: decodeNetpbm, dense: 1},
		{magic: "P6", header: netpbmHeader, decode: decodeNetpbm, dense: 1, rgb: func([]byte) bool { return true }, plain: plainPPM},
	}
)

// bmpIsRGB reports whether a BMP file is plain RGB, with neither a palette nor an alpha mask.
func bmpIsRGB(file []byte) bool {
	const bits, compression, alphaMask = 28, 30, 66 // byte offsets in the header
	const bitFields = 3
	if len(file) <= compression || file[bits] <= 8 {
		return false
	}
	return file[compression] != bitFields || len(file) >= alphaMask+4 && binary.LittleEndian.Uint32(file[alphaMask:]) == 0
}

// matches reports whether file starts with the signature of format f.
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

// adaptReader converts a function that takes an io.Reader, such as png.Decode, into one that takes a byte slice.
func reading[T any](read func(io.Reader) (T, error)) func([]byte) (T, error) {
	return func(file []byte) (T, error) { return read(bytes.NewReader(file)) }
}

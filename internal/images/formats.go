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

	"github.com/shardfeed/shardfeed/internal/images/fastpng"
)

// A format describes how to recognize and decode one image file format, such as JPEG.
type format struct {
	magic  string // the signature at the start of the file; '?' matches any byte
	header func(file []byte) (image.Config, error)
	decode func(file []byte) (image.Image, error)
	// maxPixelsPerByte is the format's highest possible compression ratio, or math.MaxInt if there is no fixed bound.
	// It is used to reject headers that declare an impossibly large image.
	maxPixelsPerByte int
	// exif returns a file's EXIF data, if any. The field is nil for formats without EXIF support.
	exif func(file []byte) []byte
	// alwaysUpright makes the decoder apply the EXIF orientation even if Decoder.Upright is not set, as Pillow does
	// for TIFF files.
	alwaysUpright bool
	// hasRGBMode reports whether Pillow opens a file in mode "RGB". A nil function counts as false.
	hasRGBMode func(file []byte) bool
	// isCompatible reports whether Pillow is certain to accept a file's headers and metadata, and to interpret them
	// as this package does. It does not check the pixel data. A nil function counts as false.
	isCompatible func(file []byte) bool
}

var (
	jpegFormat = &format{
		magic: "\xff\xd8", header: adaptJPEGReader(jpeg.DecodeConfig), decode: adaptJPEGReader(jpeg.Decode),
		maxPixelsPerByte: 8 * 64, // an 8×8 block takes at least one bit
		exif:             jpegEXIF, hasRGBMode: jpegIsRGB, isCompatible: isCompatibleJPEG,
	}
	pngFormat = &format{
		magic: fastpng.Signature, header: adaptReader(png.DecodeConfig), decode: adaptReader(png.Decode),
		maxPixelsPerByte: 8 * 1032, // a pixel takes at least one bit, and deflate compresses at most 1032:1
		exif:             pngEXIF, hasRGBMode: pngIsRGB, isCompatible: isCompatiblePNG,
	}
	webpFormat = &format{
		magic: "RIFF????WEBP", header: webpHeader, decode: decodeWebP, maxPixelsPerByte: math.MaxInt,
		exif: webpEXIF, hasRGBMode: webpIsRGB, isCompatible: isCompatibleWebP,
	}

	formats = []*format{
		jpegFormat,
		pngFormat,
		webpFormat,
		// An LZW code is longer than a byte, and expands to at most 4096 pixels.
		{magic: "GIF8", header: gifHeader, decode: decodeGIF, maxPixelsPerByte: 4096},
		{magic: "BM", header: adaptReader(bmp.DecodeConfig), decode: adaptReader(bmp.Decode), maxPixelsPerByte: 8, hasRGBMode: bmpIsRGB},
		{magic: "II*\x00", header: tiffHeader, decode: decodeTIFF, maxPixelsPerByte: math.MaxInt, exif: tiffEXIF, alwaysUpright: true, hasRGBMode: tiffIsRGB},
		{magic: "MM\x00*", header: tiffHeader, decode: decodeTIFF, maxPixelsPerByte: math.MaxInt, exif: tiffEXIF, alwaysUpright: true, hasRGBMode: tiffIsRGB},
		{magic: "P4", header: netpbmHeader, decode: decodeBitmap, maxPixelsPerByte: 8},
		{magic: "P5", header: netpbmHeader, decode: decodeNetpbm, maxPixelsPerByte: 1},
		{
			magic:            "P6",
			header:           netpbmHeader,
			decode:           decodeNetpbm,
			maxPixelsPerByte: 1,
			hasRGBMode:       func([]byte) bool { return true },
			isCompatible:     isCompatiblePPM,
		},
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
func adaptReader[T any](read func(io.Reader) (T, error)) func([]byte) (T, error) {
	return func(file []byte) (T, error) { return read(bytes.NewReader(file)) }
}

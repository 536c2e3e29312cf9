package images

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"image"
	"io"
	"math"
	"slices"

	"golang.org/x/image/tiff"
)

// tiffEntrySize is the size in bytes of a TIFF directory entry, which consists of a tag, type, count and value.
const tiffEntrySize = 12

// tiffDirectory returns the byte order of a TIFF file, and the raw entries of its first image file directory (IFD).
// If the directory is truncated, it returns the entries that are present. isComplete is false in that case, or if the
// file lacks the TIFF signature.
func tiffDirectory(file []byte) (order binary.ByteOrder, entries []byte, isComplete bool) {
	if len(file) < 8 {
		return nil, nil, false
	}
	order = binary.BigEndian
	if file[0] == 'I' {
		order = binary.LittleEndian
	}
	at := uint64(order.Uint32(file[4:]))
	if at+2 > uint64(len(file)) {
		return nil, nil, false
	}
	count := int(order.Uint16(file[at:]))
	entries = file[at+2:]
	present := min(count, len(entries)/tiffEntrySize)
	hasMagic := string(file[:4]) == "II*\x00" || string(file[:4]) == "MM\x00*"
	return order, entries[:present*tiffEntrySize], hasMagic && present == count
}

// tiffTag returns the 16-bit value of a tag in the first directory of a TIFF file, or 0 if the tag is absent.
func tiffTag(file []byte, tag uint16) uint16 {
	order, entries, _ := tiffDirectory(file)
	for entry := range slices.Chunk(entries, tiffEntrySize) {
		if order.Uint16(entry) == tag {
			return order.Uint16(entry[8:])
		}
	}
	return 0
}

// tiffBlocks returns the number of strips or tiles in a TIFF file, which is at least 1.
func tiffBlocks(file []byte) int {
	order, entries, _ := tiffDirectory(file)
	for entry := range slices.Chunk(entries, tiffEntrySize) {
		if tag := order.Uint16(entry); tag == tagStripOffsets || tag == tagTileOffsets {
			return max(1, int(order.Uint32(entry[4:])))
		}
	}
	return 1
}

// tiffEXIF returns the EXIF data of a TIFF file. This is the file itself, because EXIF uses the TIFF format.
func tiffEXIF(file []byte) []byte { return file }

// tiffIsRGB reports whether a TIFF file has three color channels (RGB or YCbCr) and no alpha channel.
func tiffIsRGB(file []byte) bool {
	const rgb, ycbcr = 2, 6
	if photometric := tiffTag(file, tagPhotometric); photometric != rgb && photometric != ycbcr {
		return false
	}
	return tiffTag(file, tagSamplesPerPixel) == 3
}

// TIFF tag numbers.
const (
	tagBitsPerSample   = 258
	tagCompression     = 259
	tagPhotometric     = 262 // the color space
	tagFillOrder       = 266
	tagStripOffsets    = 273
	tagSamplesPerPixel = 277
	tagPlanes          = 284
	tagTileOffsets     = 324
)

// maxCompressionRatios maps each supported TIFF compression scheme to its highest possible compression ratio. The
// CCITT fax schemes have no limit.
var maxCompressionRatios = map[uint16]int{0: 1, 1: 1, 3: math.MaxInt, 4: math.MaxInt, 5: 4096, 8: 1032, 32773: 64, 32946: 1032}

func isFax(file []byte) bool {
	return maxCompressionRatios[tiffTag(file, tagCompression)] == math.MaxInt
}

// errTIFFSampleFormat is returned for unsupported TIFF sample types that PNG cannot store either, so converting the
// file would not help.
var errTIFFSampleFormat = errors.New("TIFF files with floats, signed integers or more than 16 bits per sample are not supported")

// errTIFFChannels is returned for images with more channels than PNG can store, such as satellite images.
var errTIFFChannels = errors.New("TIFF files with more than four channels are not supported")

func tiffHeader(file []byte) (image.Config, error) {
	c, err := tiff.DecodeConfig(bytes.NewReader(file))
	unsupported, _ := errors.AsType[tiff.UnsupportedError](err)
	if slices.Contains([]tiff.UnsupportedError{"sample format", "BitsPerSample of 32", "BitsPerSample of 64"}, unsupported) {
		return c, errTIFFSampleFormat
	}
	if err != nil && tiffTag(file, tagSamplesPerPixel) > 4 {
		return c, errTIFFChannels
	}
	if err != nil {
		return c, err
	}
	size := c.Width * c.Height // a lower bound on the uncompressed size in bytes
	if tiffTag(file, tagBitsPerSample) <= 1 {
		size /= 8
	}
	compression := tiffTag(file, tagCompression)
	switch expansion := maxCompressionRatios[compression]; {
	case expansion == 0:
		return c, tiff.UnsupportedError(fmt.Sprint("compression ", compression))
	case size/expansion > len(file):
		return c, io.ErrUnexpectedEOF
	case tiffTag(file, tagFillOrder) == 2 && !isFax(file):
		return c, tiff.UnsupportedError("reversed bits")
	case tiffTag(file, tagPlanes) == 2 && tiffTag(file, tagSamplesPerPixel) > 1:
		return c, tiff.UnsupportedError("separate planes")
	}
	return c, nil
}

// premultiplied16 is a 16-bit image with associated alpha. Its colors are divided by alpha only when they are read,
// because 8-bit output must match Pillow, which discards the low bytes before it divides.
type premultiplied16 struct{ *image.RGBA64 }

// decodeTIFF decodes a TIFF file whose header has already been validated by tiffHeader.
func decodeTIFF(file []byte) (image.Image, error) {
	m, err := tiff.Decode(bytes.NewReader(file))
	if err != nil {
		return nil, err
	}
	switch m := m.(type) {
	case *image.RGBA:
		unpremultiply(m.Pix)
	case *image.RGBA64:
		if !m.Opaque() {
			return premultiplied16{m}, nil
		}
	case *image.Gray:
		if isFax(file) && tiffTag(file, tagPhotometric) == 1 { // package tiff swaps black and white in this case
			for i := range m.Pix {
				m.Pix[i] = 255 - m.Pix[i]
			}
		}
	}
	return m, nil
}

// unpremultiply divides the color channels of each RGBA pixel by its alpha, in place, as Pillow does.
func unpremultiply(pix []byte) {
	for ; len(pix) > 0; pix = pix[4:] {
		alpha := int(pix[3])
		if alpha == 255 {
			continue
		}
		for i := range 3 {
			if alpha == 0 {
				pix[i] = 0
			} else {
				pix[i] = byte(min(int(pix[i])*255/alpha, 255))
			}
		}
	}
}

package images

import (
	"bytes"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/images/fastpng"
)

var xmpOrientation = lazy.Regexp(`tiff:Orientation(="|>)[2-8]`)

// orientationMatchesPillow reports whether Pillow's ImageOps.exif_transpose is certain to find the same orientation
// in the file as this package.
func (s source) orientationMatchesPillow() bool {
	if s.format == pngFormat && hasExtraEXIF(s.file) {
		return false
	}
	var exif []byte
	if s.exif != nil {
		exif = s.exif(s.file)
	}
	hasTag, isWellFormed := checkOrientationTag(exif)
	return isWellFormed && (hasTag || !xmpOrientation().Match(s.file)) // Pillow checks XMP only if EXIF has no orientation
}

// hasExtraEXIF reports whether a PNG file may store an orientation outside its first eXIf chunk: in a second eXIf
// chunk, in a text chunk, or after the end of the image.
func hasExtraEXIF(file []byte) bool {
	for _, keyword := range []string{"XML:com.adobe.xmp", "Raw profile type exif", "Xtexif\x00"} {
		if bytes.Contains(file, []byte(keyword)) {
			return true
		}
	}
	first := 0
	for chunk := range fastpng.Chunks(file) {
		if chunk.Type() == "eXIf" {
			first = 1
		}
	}
	return bytes.Count(file, []byte("eXIf")) > first
}

// checkOrientationTag reports whether the EXIF data contains an orientation tag, and whether the data is well formed.
// It is well formed if it is nil, or if its first directory is complete and has at most one orientation tag, which
// holds a single 16-bit value.
func checkOrientationTag(exif []byte) (hasTag, isWellFormed bool) {
	const short = 3
	order, entries, isComplete := tiffDirectory(exif)
	if !isComplete {
		return false, exif == nil
	}
	size := uint64(len(exif))
	for entry := range slices.Chunk(entries, tiffEntrySize) {
		kind, count := order.Uint16(entry[2:]), uint64(order.Uint32(entry[4:]))
		if n := count * exifValueSize(kind); n > 4 && uint64(order.Uint32(entry[8:]))+n > size {
			return false, false // Pillow stops parsing at an out-of-bounds value
		}
		if order.Uint16(entry) == tagOrientation {
			if hasTag || kind != short || count != 1 {
				return false, false
			}
			hasTag = true
		}
	}
	return hasTag, true
}

// exifValueSize returns the size in bytes of one value of the given TIFF field type. For types above the known range,
// it returns the largest size, 8.
func exifValueSize(kind uint16) uint64 {
	sizes := [...]uint64{1: 1, 2: 1, 3: 2, 4: 4, 5: 8, 6: 1, 7: 1, 8: 2, 9: 4, 10: 8, 11: 4, 12: 8, 13: 4}
	if int(kind) < len(sizes) {
		return sizes[kind]
	}
	return 8
}

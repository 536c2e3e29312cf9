package images

import (
	"bytes"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/images/internal/fastpng"
)

var xmpTurn = lazy.Regexp(`tiff:Orientation(="|>)[2-8]`)

// turnsAsPillow reports whether ImageOps.exif_transpose in Pillow certainly finds the orientation
// that we find.
func (s source) turnsAsPillow() bool {
	if s.format == pngFormat && hasOtherEXIF(s.file) {
		return false
	}
	var exif []byte
	if s.exif != nil {
		exif = s.exif(s.file)
	}
	has, plain := plainOrientation(exif)
	return plain && (has || !xmpTurn().Match(s.file)) // Pillow looks at XMP only if EXIF has none
}

// hasOtherEXIF reports whether a PNG file may have a second eXIf chunk, one after its end, or an
// orientation in a text chunk.
func hasOtherEXIF(file []byte) bool {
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

// plainOrientation reports whether EXIF data has an orientation. plain is false unless its first
// directory is whole, and has at most one orientation, which is one number of 16 bits.
func plainOrientation(exif []byte) (has, plain bool) {
	const short = 3
	order, entries, whole := tiffDirectory(exif)
	if !whole {
		return false, exif == nil
	}
	size := uint64(len(exif))
	for entry := range slices.Chunk(entries, tiffEntrySize) {
		kind, count := order.Uint16(entry[2:]), uint64(order.Uint32(entry[4:]))
		if n := count * exifValueSize(kind); n > 4 && uint64(order.Uint32(entry[8:]))+n > size {
			return false, false // Pillow stops at a value that lies outside
		}
		if order.Uint16(entry) == tagOrientation {
			if has || kind != short || count != 1 {
				return false, false
			}
			has = true
		}
	}
	return has, true
}

// exifValueSize returns the bytes of a value of one of TIFF's types. Unknown types count as the largest.
func exifValueSize(kind uint16) uint64 {
	sizes := [...]uint64{1: 1, 2: 1, 3: 2, 4: 4, 5: 8, 6: 1, 7: 1, 8: 2, 9: 4, 10: 8, 11: 4, 12: 8, 13: 4}
	if int(kind) < len(sizes) {
		return sizes[kind]
	}
	return 8
}

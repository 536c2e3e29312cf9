package images

import (
	"encoding/binary"
	"image"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// stillWebPChunks matches the concatenated chunk types of a non-animated WebP file, in the order that the
// specification requires.
var stillWebPChunks = lazy.Regexp(`^(VP8[ L]|VP8X(ICCP)?(VP8[ L]|ALPHVP8 )(EXIF|XMP |PSAI)*)$`)

// isCompatibleWebP reports whether file is a non-animated WebP image with a strictly valid RIFF container. The check
// is needed because Pillow validates the container with a library that this package does not load.
func isCompatibleWebP(file []byte) bool {
	const stillFlags = 0x3c // color profile, alpha, EXIF and XMP
	if 8+uint64(binary.LittleEndian.Uint32(file[4:])) != uint64(len(file)) {
		return false
	}
	var kinds strings.Builder
	for chunks := file[12:]; len(chunks) > 0; {
		if len(chunks) < 8 {
			return false
		}
		kind, size := string(chunks[:4]), uint64(binary.LittleEndian.Uint32(chunks[4:]))
		end := 8 + size + size%2
		if end > uint64(len(chunks)) {
			return false
		}
		if kind == "VP8X" && (size != 10 || chunks[8]&^stillFlags != 0) {
			return false
		}
		kinds.WriteString(kind)
		chunks = chunks[end:]
	}
	w, _, err := openWebP(file)
	if err != nil {
		return false
	}
	fillsCanvas := w.bounds == image.Rectangle{Max: w.canvasSize}
	hasUndeclaredAlpha := w.opaque && w.alpha != nil
	if !fillsCanvas || hasUndeclaredAlpha {
		return false
	}
	return stillWebPChunks().MatchString(kinds.String())
}

package images

import (
	"bytes"
	"compress/zlib"
	"io"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/images/fastpng"
)

// pillowMaxTextSize is Pillow's limit on the decompressed size of a PNG text chunk or color profile. This package
// applies the limit to their combined size.
const pillowMaxTextSize = 1 << 20

// minChunkLengths maps PNG chunk types to the minimum data length that Pillow accepts.
var minChunkLengths = map[string]int{"gAMA": 4, "cHRM": 32, "sRGB": 1, "pHYs": 9}

// pillowReservedKeys lists the PNG text keywords that change how Pillow decodes or converts an image. They have this
// effect because Pillow stores text chunks and its internal settings in the same dictionary.
var pillowReservedKeys = []string{"bbox", "default_image", "interlace", "transparency"}

// isCompatiblePNG reports whether file is a non-animated PNG image whose chunks Pillow accepts. Validating the
// checksums, the order of the critical chunks and the pixel data is left to the decoders.
func isCompatiblePNG(file []byte) bool {
	budget := pillowMaxTextSize
	previous := ""
	isAfterPixels := false // whether another chunk type has followed the IDAT chunks
	for chunk := range fastpng.Chunks(file) {
		kind, data := chunk.Type(), chunk.Data()
		isAfterPixels = isAfterPixels || previous == "IDAT" && kind != "IDAT"
		ok := (previous == "") == (kind == "IHDR")
		switch kind {
		case "IHDR":
			ok = ok && len(data) == 13
		case "IDAT":
			ok = ok && !isAfterPixels
		case "acTL", "fcTL", "fdAT", "DDAT": // animations
			ok = false
		case "tRNS":
			// For 16-bit grayscale with transparency, strict mode would keep the upper 8 bits, whereas Pillow clips.
			ok = ok && (file[pngDepth] != 16 || file[pngColorType] != fastpng.Gray)
		case "tEXt", "zTXt", "iTXt", "iCCP":
			size, isValid := textSize(kind, data)
			budget -= size
			ok = ok && isValid && budget > 0
		default:
			ok = ok && len(data) >= minChunkLengths[kind] && !strings.ContainsFunc(kind, notLetter)
		}
		if !ok {
			return false
		}
		previous = kind
	}
	return previous == "IEND"
}

func notLetter(r rune) bool { return (r < 'A' || r > 'Z') && (r < 'a' || r > 'z') }

// textSize returns the decompressed size of the text or color profile in a PNG chunk of the given kind. It stops
// decompressing at pillowMaxTextSize. ok is false if the chunk is malformed, or its keyword is in pillowReservedKeys.
func textSize(kind string, data []byte) (size int, ok bool) {
	zero := []byte{0}
	key, text, ok := bytes.Cut(data, zero)
	if !ok || slices.Contains(pillowReservedKeys, string(key)) {
		return 0, false
	}
	switch {
	case kind == "tEXt", kind == "iTXt" && bytes.HasPrefix(text, zero): // not compressed
		return len(text), true
	case kind == "iTXt":
		fields := bytes.SplitN(text[min(2, len(text)):], zero, 3) // language, translated keyword, text
		if len(fields) < 3 {
			return 0, false
		}
		text = fields[2]
	default:
		if text, ok = bytes.CutPrefix(text, zero); !ok { // the compression method
			return 0, false
		}
	}
	r, err := zlib.NewReader(bytes.NewReader(text))
	if err != nil {
		return 0, false
	}
	n, err := io.Copy(io.Discard, io.LimitReader(r, pillowMaxTextSize))
	return int(n), err == nil
}

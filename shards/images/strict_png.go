package images

import (
	"bytes"
	"compress/zlib"
	"io"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/images/internal/fastpng"
)

// pillowText is the most bytes that Pillow inflates for a text or a color profile. We allow that much
// for all of them together.
const pillowText = 1 << 20

// shortestChunks has the lengths below which Pillow refuses a chunk.
var shortestChunks = map[string]int{"gAMA": 4, "cHRM": 32, "sRGB": 1, "pHYs": 9}

// pillowKeys are keywords of texts that change how Pillow decodes or converts an image, because it keeps
// texts and its own settings in one dictionary.
var pillowKeys = []string{"bbox", "default_image", "interlace", "transparency"}

// plainPNG reports whether a file is a still image whose chunks Pillow accepts. The decoders check the
// checksums, the order of the critical chunks, and the pixels.
func plainPNG(file []byte) bool {
	budget := pillowText
	previous := ""
	ended := false // whether a chunk has followed the pixels
	for chunk := range fastpng.Chunks(file) {
		kind, data := chunk.Type(), chunk.Data()
		ended = ended || previous == "IDAT" && kind != "IDAT"
		ok := (previous == "") == (kind == "IHDR")
		switch kind {
		case "IHDR":
			ok = ok && len(data) == 13
		case "IDAT":
			ok = ok && !ended
		case "acTL", "fcTL", "fdAT", "DDAT": // animations
			ok = false
		case "tRNS":
			// We keep the upper 8 bits of such a gray image, and Pillow clips it.
			ok = ok && (file[pngDepth] != 16 || file[pngColorType] != fastpng.Gray)
		case "tEXt", "zTXt", "iTXt", "iCCP":
			size, plain := textSize(kind, data)
			budget -= size
			ok = ok && plain && budget > 0
		default:
			ok = ok && len(data) >= shortestChunks[kind] && !strings.ContainsFunc(kind, notLetter)
		}
		if !ok {
			return false
		}
		previous = kind
	}
	return previous == "IEND"
}

func notLetter(r rune) bool { return (r < 'A' || r > 'Z') && (r < 'a' || r > 'z') }

// textSize returns the size of the text or color profile in a chunk, and whether it is well formed.
// It stops inflating at pillowText.
func textSize(kind string, data []byte) (size int, ok bool) {
	zero := []byte{0}
	key, text, ok := bytes.Cut(data, zero)
	if !ok || slices.Contains(pillowKeys, string(key)) {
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
	n, err := io.Copy(io.Discard, io.LimitReader(r, pillowText))
	return int(n), err == nil
}

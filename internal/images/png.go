package images

import (
	"image"
	"sync"

	"github.com/shardfeed/shardfeed/internal/images/fastpng"
)

// libdeflate wraps the dynamically loaded library that decompresses PNG data.
type libdeflate struct {
	path    string // the path of the shared library
	inflate fastpng.Inflater
}

// findDeflate loads libdeflate on the first call, and caches the result. Tests override it.
var findDeflate = sync.OnceValues(loadDeflate)

// PNGLibrary returns the file name of libdeflate, which decompresses PNG files. If the library cannot be
// loaded, the error says what to install, and decoding falls back to Go code with identical results.
func PNGLibrary() (string, error) {
	l, err := findDeflate()
	if err != nil {
		return "", err
	}
	return l.path, nil
}

// decodeFastPNG decodes the needed rectangle of a PNG file, using libdeflate if it is available. It returns nil if
// the file is corrupt, or is a PNG variant that package fastpng does not support.
func (c *codec) decodeFastPNG(file []byte, needed image.Rectangle) image.Image {
	if l, err := findDeflate(); err == nil {
		return c.png.Decode(file, needed, l.inflate)
	}
	return c.png.Decode(file, needed, fastpng.Inflate)
}

// Byte offsets of header fields in a PNG file, assuming that IHDR is the first chunk.
const (
	pngDepth     = 24
	pngColorType = 25
	pngInterlace = 28
)

func pngIsRGB(file []byte) bool { return len(file) > pngColorType && file[pngColorType] == fastpng.RGB }

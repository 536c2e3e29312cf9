package images

import (
	"image"
	"sync"

	"github.com/shardfeed/shardfeed/shards/images/internal/fastpng"
)

// libdeflate is the library of that name.
type libdeflate struct {
	name    string // of the file
	inflate fastpng.Inflater
}

// findDeflate loads libdeflate when it is called first. Tests replace it.
var findDeflate = sync.OnceValues(loadDeflate)

// PNGLibrary returns the file name of libdeflate, which decompresses PNG files. If the library cannot be
// loaded, the error says what to install, and decoding falls back to Go code with identical results.
func PNGLibrary() (string, error) {
	l, err := findDeflate()
	if err != nil {
		return "", err
	}
	return l.name, nil
}

// fastPNG decodes the used part of a PNG file. It returns nil if the file is unusual or damaged.
func (c *codec) fastPNG(file []byte, used image.Rectangle) image.Image {
	if l, err := findDeflate(); err == nil {
		return c.png.Decode(file, used, l.inflate)
	}
	return c.png.Decode(file, used, fastpng.Inflate)
}

// Offsets in a PNG file whose first chunk is the header.
const (
	pngDepth     = 24
	pngColorType = 25
)

func pngIsRGB(file []byte) bool { return len(file) > pngColorType && file[pngColorType] == fastpng.RGB }

package kerneltest

import (
	"math/rand/v2"
	"runtime"
)

// HighContrastPixels returns n random RGBA pixels, biased toward the extreme values 0 and 255.
func HighContrastPixels(r *rand.Rand, n int) []byte {
	pix := make([]byte, 4*n)
	for i := range pix {
		pix[i] = byte(min(max(r.IntN(500)-100, 0), 255))
	}
	return pix
}

// GoldenName returns the path, relative to testdata, of the named golden file for this CPU architecture. The
// reference libraries produce different results on arm64, so it has separate files.
func GoldenName(name string) string {
	if runtime.GOARCH == "arm64" {
		return "arm64/" + name
	}
	return name
}

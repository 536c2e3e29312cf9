package kerneltest

import (
	"math/rand/v2"
	"runtime"
)

// HarshPixels returns n random pixels whose values are often 0 or 255.
func HarshPixels(r *rand.Rand, n int) []byte {
	pix := make([]byte, 4*n)
	for i := range pix {
		pix[i] = byte(min(max(r.IntN(500)-100, 0), 255))
	}
	return pix
}

// GoldenName returns the name in testdata of the results of the libraries' builds for this processor.
func GoldenName(name string) string {
	if runtime.GOARCH == "arm64" {
		return "arm64/" + name
	}
	return name
}

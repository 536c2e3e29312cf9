package images

import (
	"math/rand/v2"
	"testing"
)

// The SIMD grayscale conversion, run in place, produces the same values as the pure Go implementation.
func TestGrayPixelsMatchesGeneric(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	for n := range 200 {
		line, want := make([]byte, 4*n), make([]byte, 4*n)
		random.Read(line)
		grayPixelsGeneric(want, line)
		grayPixels(line, line)
		for i := 0; i < len(line); i += 4 {
			if line[i] != want[i] {
				t.Fatalf("pixel %d of %d is %d, want %d", i/4, n, line[i], want[i])
			}
		}
	}
}

package images

import (
	"bytes"
	"math"
	"math/rand/v2"
	"testing"
)

// Vector instructions give the same bytes as plain Go, and write no others.
func TestStoreSlowly(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	r := rand.New(source)
	for width := 1; width < 200; width++ {
		line := make([]byte, 4*width)
		_, _ = source.Read(line)
		same := func(what any, n int, fast, slow func(dst []byte)) {
			got, want := make([]byte, n+32), make([]byte, n+32)
			fast(got[:n])
			if slow(want[:n]); !bytes.Equal(got, want) {
				t.Fatalf("%v of %d pixels: %v, want %v", what, width, got, want)
			}
		}
		var n norm
		for i := range period { // with ties, subnormal numbers and overflows
			scale := math.Ldexp(1, r.IntN(44)-36)
			n.factor[i], n.addend[i] = float32(scale*float64(r.IntN(99))), float32(scale*float64(-r.IntN(9999)))
		}
		for _, typ := range pixelTypes[2:] {
			same(typ, len(line)*typ.Size(), func(dst []byte) { normalize(dst, line, &n, typ) }, func(dst []byte) { normalizeSlowly(dst, line, &n, typ, 0) })
		}
	}
}

package pixels

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// TestInterleaveAndStorePlanar checks the interleaved and planar output of the SIMD and portable implementations, and
// that they do not write past the end of the destination.
func TestInterleaveAndStorePlanar(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	var m Image
	for width := 1; width < 100; width++ {
		m.Reset(width, 1+width%3)
		_, _ = source.Read(m.Pix)
		n := m.Width * m.Height
		check := func(what string, want []byte, store func(dst []byte)) {
			t.Helper()
			got := make([]byte, len(want)+32)
			store(got[:len(want)])
			if !bytes.Equal(got, append(bytes.Clone(want), make([]byte, 32)...)) {
				t.Fatalf("%s of %v pixels: got %v, want %v", what, m.Size(), got, want)
			}
		}
		var rgb, planes []byte
		for i := range 3 * n {
			rgb = append(rgb, m.Pix[i/3*4+i%3])
			planes = append(planes, m.Pix[i%n*4+i/n])
		}
		check("Interleave", rgb, func(dst []byte) { Interleave(dst, &m, 3) })
		check("Interleave of gray", planes[:n], func(dst []byte) { Interleave(dst, &m, 1) })
		check("Planes", planes, func(dst []byte) { StorePlanar(dst, &m, 3) })
		check("dropAlphaGeneric", rgb, func(dst []byte) { dropAlphaGeneric(dst, m.Pix) })
		check("pickChannelGeneric", planes[2*n:], func(dst []byte) { pickChannelGeneric(dst, m.Pix, 2) })
	}
}

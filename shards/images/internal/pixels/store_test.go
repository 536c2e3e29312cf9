package pixels

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"testing"
)

// The stores write the right bytes and no others, with and without vector instructions.
func TestStores(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	var tables [3][256]float32
	for i := range 3 * 256 {
		tables[i/256][i%256] = float32(rand.New(source).NormFloat64())
	}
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
		var rgb, planes, floats []byte
		for i := range 3 * n {
			v := m.Pix[i%n*4+i/n]
			rgb = append(rgb, m.Pix[i/3*4+i%3])
			planes = append(planes, v)
			floats, _ = binary.Append(floats, binary.NativeEndian, tables[i/n][v])
		}
		check("Interleave", rgb, func(dst []byte) { Interleave(dst, &m, 3) })
		check("Interleave of gray", planes[:n], func(dst []byte) { Interleave(dst, &m, 1) })
		check("Planes", planes, func(dst []byte) { Planes(dst, &m, 3) })
		check("Floats", floats, func(dst []byte) { Floats(dst, &m, 3, &tables) })
		check("Floats of gray", floats[:4*n], func(dst []byte) { Floats(dst, &m, 1, &tables) })
		check("dropAlphaSlowly", rgb, func(dst []byte) { dropAlphaSlowly(dst, m.Pix) })
		check("pickChannelSlowly", planes[2*n:], func(dst []byte) { pickChannelSlowly(dst, m.Pix, 2) })
		check("lookUpFloatsSlowly", floats[8*n:], func(dst []byte) { lookUpFloatsSlowly(dst, m.Pix, 2, &tables[2]) })
	}
}

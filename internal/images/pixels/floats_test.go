package pixels

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"testing"
)

// TestToFloats checks that ToFloats rounds to float32 after each arithmetic operation, with and without SIMD, and
// does not write past the end of its output.
func TestToFloats(t *testing.T) {
	r := rand.New(rand.NewPCG(9, 10))
	var m Image
	for width := 1; width < 300; width++ {
		m.Reset(width, 1)
		for i := range m.Pix {
			m.Pix[i] = byte(i/4 + i%4*50) // the wider images cover all 256 values
		}
		multiply, channels := width%2 == 0, 1+2*r.IntN(2)
		norms := make([]Norm, width%3)
		for i := range 3 * len(norms) {
			norms[i/3].Mean[i%3], norms[i/3].Std[i%3] = r.Float32(), r.Float32()-0.2
		}
		var want []byte
		for i := range channels * width {
			c := i / width
			b := float32(m.Pix[i%width*4+c])
			v := b / 255
			if multiply {
				v = float32(b * (1.0 / 255))
			}
			for _, n := range norms {
				v = (v - n.Mean[c]) / n.Std[c]
			}
			want, _ = binary.Append(want, binary.NativeEndian, v)
		}
		got := make([]byte, len(want)+32)
		want = append(want, got[:32]...)
		ToFloats(got, &m, channels, multiply, norms)
		if !bytes.Equal(got, want) {
			t.Fatalf("%d pixels with %v: got %v, want %v", width, norms, got, want)
		}
		clear(got[:4*width])
		storeFloatsGeneric(got[:4*width], m.Pix, 0, multiply, norms)
		if !bytes.Equal(got, want) {
			t.Fatalf("%d pixels with %v in plain Go: got %v, want %v", width, norms, got, want)
		}
	}
}

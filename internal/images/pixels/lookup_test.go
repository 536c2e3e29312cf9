package pixels

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"testing"
)

func TestLookUp(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		m, _ := randomImagePair(r)
		size, channels, planar, n := 1<<r.IntN(4), 1+2*r.IntN(2), r.IntN(2) == 0, m.Width*m.Height
		table := make([]byte, channels*256*size)
		for i := range table {
			table[i] = byte(r.Uint32())
		}
		var want []byte
		for i := range channels * n {
			pixel, c := i/channels, i%channels
			if planar {
				pixel, c = i%n, i/n
			}
			want = append(want, table[(256*c+int(m.Pix[4*pixel+c]))*size:][:size]...)
		}
		got := make([]byte, len(want))
		LookUp(got, m, table, channels, planar)
		if !bytes.Equal(got, want) {
			t.Fatalf("wrong values for %v with %d channels of %d bytes, planar %v", m.Size(), channels, size, planar)
		}
	}
}

func TestSpreadGray(t *testing.T) {
	m, _ := randomImagePair(rand.New(rand.NewPCG(1, 2)))
	for n := range min(len(m.Pix), 40) {
		got, want := make([]byte, 4*n), make([]byte, 4*n)
		SpreadGray(got, m.Pix[:n])
		spreadGrayGeneric(want, m.Pix[:n])
		if !bytes.Equal(got, want) {
			t.Fatalf("SpreadGray(%v) = %v, want %v", m.Pix[:n], got, want)
		}
	}
}

var imageNet = []Norm{{Mean: [3]float32{0.485, 0.456, 0.406}, Std: [3]float32{0.229, 0.224, 0.225}}}

// floatTable returns a lookup table that makes LookUp produce the same output as ToFloats.
func floatTable(channels int, multiply bool, norms []Norm) (table []byte) {
	for i := range 256 * channels {
		table = binary.NativeEndian.AppendUint32(table, math.Float32bits(normalizeByte(byte(i), i/256, multiply, norms)))
	}
	return table
}

package nn

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// The positions of the maxima are stored in 32 bits.
func TestMaxPool2DRejectsImagesThatItCannotIndex(t *testing.T) {
	l := &MaxPool2D{Height: 1 << 16, Width: 1<<15 + 1, Size: 3}
	if _, err := l.Forward(&Pass{}, Matrix{}); err == nil || !strings.Contains(err.Error(), "fewer than 2^31 pixels") {
		t.Errorf("got %v, want an error about the number of pixels", err)
	}
}

// BenchmarkMaxPool2D measures a forward and a backward pass over 512 planes. The first shape is that of ResNet-18.
func BenchmarkMaxPool2D(b *testing.B) {
	for _, s := range []struct{ side, size, stride, padding int }{
		{112, 3, 2, 1}, {56, 2, 2, 0}, {28, 3, 1, 1}, {27, 3, 3, 0}, {8, 2, 2, 0}, {4, 2, 2, 0}, {2, 2, 2, 0}, {7, 7, 7, 0},
	} {
		b.Run(fmt.Sprintf("side=%d/size=%d/stride=%d", s.side, s.size, s.stride), func(b *testing.B) {
			l := &MaxPool2D{Height: s.side, Width: s.side, Size: s.size, Stride: s.stride, Padding: s.padding}
			x, pass := randomMatrix(rand.New(rand.NewPCG(1, 2)), 8, 64*s.side*s.side), &Pass{Train: true}
			b.SetBytes(int64(4 * len(x.Data)))
			for b.Loop() {
				y, err := l.Forward(pass, x)
				if err != nil {
					b.Fatal(err)
				}
				if _, err := l.Backward(pass, y); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

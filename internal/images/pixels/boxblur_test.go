package pixels

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// randomImagePair returns two identical images with random pixels. Many channel values are saturated at 0 or 255.
func randomImagePair(r *rand.Rand) (a, b *Image) {
	a, b = new(Image), new(Image)
	a.Reset(1+r.IntN(40), 1+r.IntN(20))
	b.Reset(a.Width, a.Height)
	for i := range a.Pix {
		a.Pix[i] = byte(min(max(r.IntN(500)-100, 0), 255))
	}
	copy(b.Pix, a.Pix)
	return a, b
}

func TestBoxBlurMatchesGeneric(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	sigma := func() float32 { return r.Float32() * []float32{0, 2, 2, 8, 140}[r.IntN(5)] }
	for range 1000 {
		got, want := randomImagePair(r)
		x, y := sigma(), sigma()
		BoxBlur(got, x, y)
		boxBlurGeneric(want, newBoxFilter(x), newBoxFilter(y))
		StoreOpaque(got.Pix, got)
		opaqueGeneric(want.Pix, want.Pix)
		if !bytes.Equal(got.Pix, want.Pix) {
			t.Fatalf("wrong pixels for %v with sigmas of %v and %v", got.Size(), x, y)
		}
	}
}

package pixels

import (
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/shards/images/internal/kerneltest"
)

// harshPixels returns n random pixels whose values are often 0 or 255.
func harshPixels(r *rand.Rand, n int) []byte {
	pix := make([]byte, 4*n)
	for i := range pix {
		pix[i] = byte(min(max(r.IntN(500)-100, 0), 255))
	}
	return pix
}

// compareKernel tests a kernel with every number of pixels up to a few vectors. callFor returns a
// call for some pixels, with random arguments.
func compareKernel(t *testing.T, name string, callFor func(m *kerneltest.Memory, r *rand.Rand, pix []byte) kerneltest.Call) {
	t.Run(name, func(t *testing.T) {
		m := kerneltest.NewMemory(t)
		r := rand.New(rand.NewPCG(1, 2))
		for n := range 140 {
			m.Compare(callFor(m, r, harshPixels(r, n)), "%d pixels", n)
		}
		m.RequireKernel(callFor(m, r, harshPixels(r, 128)), name)
	})
}

func TestStoreKernels(t *testing.T) {
	// Each store writes size bytes for a pixel. choice is a random number.
	for _, c := range []struct {
		name  string
		size  int
		store func(dst, pix []byte, choice int)
	}{
		{"PickChannel", 1, func(dst, pix []byte, choice int) { PickChannel(dst, pix, choice%4) }},
		{"DropAlpha", 3, func(dst, pix []byte, _ int) { DropAlpha(dst, pix) }},
		{"Opaque", 4, func(dst, pix []byte, _ int) { Opaque(dst, &Image{Pix: pix}) }},
		{"SpreadGray", 16, func(dst, gray []byte, _ int) { SpreadGray(dst, gray) }},
		{"storeFloats", 4, func(dst, pix []byte, choice int) {
			norms := []Norm{{Mean: [3]float32{0.485, 0.456, 0.406}, Std: [3]float32{0.229, 0.224, 0.225}}}
			storeFloats(dst, pix, choice%3, choice&1 == 0, norms[:choice>>1&1])
		}},
	} {
		compareKernel(t, c.name, func(m *kerneltest.Memory, r *rand.Rand, pix []byte) kerneltest.Call {
			choice := r.Int()
			return func() []byte {
				dst := kerneltest.Place(m, make([]byte, len(pix)/4*c.size))
				c.store(dst, kerneltest.Place(m, pix), choice)
				return dst
			}
		})
	}
}

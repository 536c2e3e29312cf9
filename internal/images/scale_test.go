package images

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// randomAxis returns the resampling weights for resizing an axis between the given lengths. It randomly picks the
// filter and the algorithm (Decoder's, PyTorch's or Pillow's).
func randomAxis(r *rand.Rand, from, to int) *axis {
	a := new(axis)
	flip := r.IntN(2) == 0
	if r.IntN(3) == 0 {
		kind := []Interpolation{Bilinear, Bicubic}[r.IntN(2)]
		a.set(filter{kind: kind, margin: r.Float64(), size: float64(from) - r.Float64()/2, scaledSize: to, count: to}, flip)
		return a
	}
	k := kernel{filter: pixels.Filter(r.IntN(6)), size: from, scaledSize: to, count: to}
	k.setInterval(0, float64(from))
	a.setExact(&k, flip, r.IntN(2) == 0)
	return a
}

// copyAxisToGuardedMemory returns a copy of the axis whose slices are allocated from m, so that out-of-bounds
// accesses by a kernel are detected.
func copyAxisToGuardedMemory(m *kerneltest.Memory, a *axis) *axis {
	placed := *a
	placed.first = kerneltest.Place(m, a.first)
	placed.weights = kerneltest.Place(m, a.weights)
	placed.pairs = kerneltest.Place(m, a.pairs)
	return &placed
}

// The SIMD scaleLine kernel matches the scalar implementation for source rows of 1 to 300 pixels.
func TestScaleLineKernel(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	m := kerneltest.NewMemory(t)
	for from := 1; from <= 300; from++ {
		for _, to := range []int{1, 1 + from%13, 1 + r.IntN(60)} {
			a := randomAxis(r, from, to)
			a.prepareHorizontal()
			line := kerneltest.HighContrastPixels(r, int(slices.Max(a.first))+a.n)
			call := func() []byte {
				dst := kerneltest.Place(m, make([]byte, 4*len(a.first)))
				scaleLine(dst, kerneltest.Place(m, line), copyAxisToGuardedMemory(m, a))
				return dst
			}
			m.Compare(call, "%d pixels from %d", to, from)
			m.RequireKernel(call, "scaleLine")
		}
	}
}

func TestSumLinesKernel(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	m := kerneltest.NewMemory(t)
	for from := 1; from <= 150; from++ {
		for _, to := range []int{1, 1 + r.IntN(12)} {
			a := randomAxis(r, from, to)
			a.prepareVertical()
			width := 8 * (1 + r.IntN(5))
			for y := range to {
				lines := kerneltest.HighContrastPixels(r, width*a.numWeights(y))
				call := func() []byte {
					dst := kerneltest.Place(m, make([]byte, 4*width))
					sumLines(dst, kerneltest.Place(m, lines), copyAxisToGuardedMemory(m, a), y)
					return dst
				}
				m.Compare(call, "%d pixels with the weights %v", width, a.weights[y*a.n:][:a.n])
				m.RequireKernel(call, "sumLines")
			}
		}
	}
}

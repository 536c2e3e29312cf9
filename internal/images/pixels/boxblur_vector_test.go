//go:build amd64 || arm64

package pixels

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
)

// referenceConvolve is a scalar reference implementation of boxFilter.convolve.
func (b boxFilter) referenceConvolve(dst, src []byte, step int) {
	for i := range dst {
		sum := b.outer * (uint32(src[i]) + uint32(src[i+2*(b.radius+1)*step]))
		for k := 1; k <= 2*b.radius+1; k++ {
			sum += b.inner * uint32(src[i+k*step])
		}
		dst[i] = byte((sum + 1<<23) >> 24)
	}
}

func TestBoxFilterKernelMatchesReference(t *testing.T) {
	m := kerneltest.NewMemory(t)
	r := rand.New(rand.NewPCG(1, 2))
	for radius := range maxVectorRadius + 1 {
		for _, step := range []int{4, 4 * (2 + r.IntN(20))} {
			b := boxFilter{radius: radius, inner: 1 << 24 / uint32(2*radius+1)}
			if step == 4 { // the other case keeps the largest possible weights
				b.inner -= r.Uint32N(b.inner / uint32(radius+2))
			}
			b.outer = (1<<24 - uint32(2*radius+1)*b.inner) / 2
			n := 32 * (1 + r.IntN(4))
			harsh := kerneltest.HighContrastPixels(r, (n+2*step*(radius+1))/4)
			for _, src := range [][]byte{harsh, bytes.Repeat([]byte{255}, len(harsh))} {
				call := func() []byte {
					weigh := b.referenceConvolve
					if hasSIMD() {
						weigh = b.convolve
					}
					dst := kerneltest.Place(m, make([]byte, n))
					weigh(dst, kerneltest.Place(m, src), step)
					return dst
				}
				m.Compare(call, "%d bytes with %+v and a step of %d", n, b, step)
				m.RequireKernel(call, "weigh")
			}
		}
	}
}

package images

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
	"github.com/shardfeed/shardfeed/internal/value"
)

func TestNormalizeKernel(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	r := rand.New(source)
	m := kerneltest.NewMemory(t)
	for count := range 400 {
		values := make([]byte, count)
		_, _ = source.Read(values)
		var n norm
		for i := range normPeriod { // covers ties, subnormal numbers and overflow
			scale := math.Ldexp(1, r.IntN(44)-36)
			n.factor[i] = float32(scale * float64(r.IntN(99)))
			n.addend[i] = float32(scale * float64(-r.IntN(9999)))
			if count%2 == 1 { // make the products inexact
				n.factor[i] *= r.Float32()
			}
		}
		for _, typ := range pixelTypes[2:] {
			call := func() []byte {
				dst := kerneltest.Place(m, make([]byte, count*typ.Size()))
				normalize(dst, kerneltest.Place(m, values), &n, typ)
				return dst
			}
			m.Compare(call, "%d values as %v", count, typ)
			if count == normPeriod && value.IsFloat(typ) {
				m.RequireKernel(call, "normalize")
			}
		}
	}
}

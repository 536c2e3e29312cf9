package gemm

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/viterin/vek/vek32"
)

// The vek engine must round exactly like the vek32 library, because the golden loss values and reproducibility with
// older releases depend on it.
func TestVekEngineMatchesVek32Exactly(t *testing.T) {
	e, err := vek()
	if err != nil {
		t.Skip(err)
	}
	g, r := e.New(), rand.New(rand.NewPCG(1, 2))
	for range 200 {
		m, n, k := 1+r.IntN(70), 2+r.IntN(70), 1+r.IntN(100)
		a, b, start := randomFloats(r, m*k), randomFloats(r, k*n), randomFloats(r, m*n)
		check := func(op string, c, want []float32) {
			t.Helper()
			if !slices.Equal(c, want) {
				t.Fatalf("%s %d×%d×%d: got %v, want %v", op, m, n, k, c, want)
			}
		}

		c, want := slices.Clone(start), vek32.MatMul(a, b, k)
		g.NN(c, a, b, m, n, k)
		check("NN", c, want)

		columns := make([]float32, k*m)
		transpose(columns, a, m, k)
		c = slices.Clone(start)
		g.TN(c, columns, b, m, n, k)
		check("TN", c, vek32.Add(start, want))

		var wideA, wideB []float32
		wideA, wideB = pad(&wideA, a, k, roundUp32(k), 1), pad(&wideB, b, k, roundUp32(k), 1)
		for i := range m {
			for j := range n {
				want[i*n+j] = vek32.Dot(wideA[i*roundUp32(k):][:roundUp32(k)], wideB[j*roundUp32(k):][:roundUp32(k)])
			}
		}
		g.NT(c, a, b, m, n, k)
		check("NT", c, want)
	}
}

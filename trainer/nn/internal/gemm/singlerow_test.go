package gemm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// The product of a single row has the same bits as the scalar product, and as that row has in a batch. It writes
// nothing outside C, and does not pack B.
func TestSingleRowKernelMatchesBatchExactly(t *testing.T) {
	if len(supportedKernels()) == 0 {
		t.Skip("there is no kernel for this CPU")
	}
	r := rand.New(rand.NewPCG(5, 6))
	shapes := [][2]int{{sliceRows, 1}, {10, 784}, {2*maxBlockCols + 1, 23}, {25, 2*maxDepth + 1}, {9, 17*maxDepth + 3}}
	for range 30 {
		shapes = append(shapes, [2]int{sliceRows + r.IntN(70), 1 + r.IntN(70)})
	}
	haveSameBits := func(a, b float32) bool { return math.Float32bits(a) == math.Float32bits(b) }
	for _, s := range shapes {
		for _, mode := range []Mode{Overwrite, Accumulate} {
			m, n, k := 2, s[0], s[1]
			batch := Product{Layout: NT, Mode: mode, C: randomFloats(r, m*n), A: randomFloats(r, m*k), B: randomFloats(r, n*k), M: m, N: n, K: k}
			batch.B[r.IntN(n*k)] = float32(math.Inf(1))
			single := batch
			single.M = 1
			scalar := scalarProduct(batch)
			for _, kernel := range supportedKernels() {
				g := newBlockedGemm(kernel, 1)
				got := result(g, single)
				if g.workspaces[0].panels != nil {
					t.Fatalf("%s %v: B was packed", kernel.name, single)
				}
				for _, want := range [][]float32{scalar, result(g, batch)} {
					if want = slices.Concat(want[:n], batch.C[n:]); !slices.EqualFunc(got, want, haveSameBits) {
						t.Fatalf("%s %v: got %v, want %v", kernel.name, single, got, want)
					}
				}
			}
		}
	}
}

// BenchmarkFewRows measures the product of a linear layer that serves one row, and two rows, for which it packs its weights.
func BenchmarkFewRows(b *testing.B) {
	e, err := vek()
	if err != nil {
		b.Skip(err)
	}
	r := rand.New(rand.NewPCG(1, 2))
	for _, s := range [][2]int{{2048, 1024}, {1024, 784}, {128, 128}, {1000, 11}, {10, 512}, {4096, 4096}} {
		n, k := s[0], s[1]
		weights := randomFloats(r, n*k)
		for m := 1; m <= 2; m++ {
			p := Product{Layout: NT, C: make([]float32, m*n), A: randomFloats(r, m*k), B: weights, M: m, N: n, K: k}
			b.Run(fmt.Sprint(p), func(b *testing.B) {
				g := e.New()
				b.SetBytes(int64(4 * len(weights)))
				for b.Loop() {
					g.Multiply(p)
				}
			})
		}
	}
}

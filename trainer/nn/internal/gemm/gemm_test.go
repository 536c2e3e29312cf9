package gemm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// availableEngines returns the matrix multiplication implementations that this machine supports.
func availableEngines(t testing.TB) []*Engine {
	t.Helper()
	all := []*Engine{newGoEngine()}
	for _, k := range supportedKernels() {
		all = append(all, newBlockedEngine(k))
	}
	e, err := openBLAS()
	if err != nil {
		t.Log(err)
		return all
	}
	return append(all, e)
}

// randomProducts returns a product of the given size for each layout and mode. If the mode is Overwrite, C contains
// NaNs.
func randomProducts(r *rand.Rand, m, n, k int) (products []Product) {
	a, b := randomFloats(r, m*k), randomFloats(r, k*n)
	for _, layout := range []Layout{NN, NT, TN} {
		products = append(products,
			Product{layout, Overwrite, slices.Repeat([]float32{float32(math.NaN())}, m*n), a, b, m, n, k},
			Product{layout, Accumulate, randomFloats(r, m*n), a, b, m, n, k})
	}
	return products
}

func (p Product) String() string {
	return fmt.Sprintf("%s%s/%dx%dx%d", []string{"NN", "NT", "TN"}[p.Layout], []string{"", "+"}[p.Mode], p.M, p.N, p.K)
}

// term returns the l-th term of the sum for element (i, j) of p's result. It is exact.
func (p *Product) term(i, j, l int) float64 {
	a, b := i*p.K+l, l*p.N+j
	switch p.Layout {
	case NT:
		b = j*p.K + l
	case TN:
		a = l*p.M + i
	}
	return float64(p.A[a]) * float64(p.B[b])
}

// result computes p in a copy of p.C.
func result(g Multiplier, p Product) []float32 {
	p.C = slices.Clone(p.C)
	g.Multiply(p)
	return p.C
}

// referenceMatMul computes p in float64.
func referenceMatMul(p Product) []float64 {
	sum := make([]float64, p.M*p.N)
	for at := range sum {
		if p.Mode == Accumulate {
			sum[at] = float64(p.C[at])
		}
		i, j := at/p.N, at%p.N
		for l := range p.K {
			sum[at] += p.term(i, j, l)
		}
	}
	return sum
}

// randomFloats returns n values between -1 and 1, at a random offset from the start of a cache line.
func randomFloats(r *rand.Rand, n int) []float32 {
	offset := r.IntN(16)
	v := make([]float32, offset+n)[offset:]
	for i := range v {
		v[i] = 2*r.Float32() - 1
	}
	return v
}

func checkClose(t *testing.T, label string, got []float32, want []float64, k int) {
	t.Helper()
	for i := range want {
		// Each term has a magnitude of at most 1, and each of the k additions adds a rounding error.
		if d := math.Abs(float64(got[i]) - want[i]); !(d <= 1e-7*float64(k+1)) {
			t.Fatalf("%s: value %d is %v, want %v", label, i, got[i], want[i])
		}
	}
}

// Every engine's matrix products match a float64 reference. The shapes are chosen near the vector register widths and
// the libraries' block sizes.
func TestMatMulMatchesReference(t *testing.T) {
	shapes := [][3]int{{1, 1, 1}, {2, 3, 4}, {3, 1, 64}, {4, 5, 31}, {5, 4, 32}, {6, 33, 33}, {7, 16, 63}, {16, 17, 1},
		{33, 10, 65}, {1, 50, 784}, {64, 10, 512}, {64, 512, 10}, {19, 96, 130}, {3, 7, 40_000}, {50_001, 2, 3}}
	for _, e := range availableEngines(t) {
		g, r := e.New(), rand.New(rand.NewPCG(1, 2))
		for _, s := range shapes {
			for _, p := range randomProducts(r, s[0], s[1], s[2]) {
				checkClose(t, fmt.Sprint(e.Name, " ", p), result(g, p), referenceMatMul(p), p.K)
			}
		}
	}
}

// The vek and pure Go engines compute identical matrix products with any number of threads. All shapes are large
// enough to be split across threads.
func TestResultsAreIndependentOfThreadCount(t *testing.T) {
	shapes := [][3]int{{229, 251, 257}, {64, 128, 512}, {1, 2053, 2053}, {2053, 1, 2053}, {2, 11, 200_003}, {70_001, 12, 5}, {5, 70_001, 12}}
	for _, e := range availableEngines(t) {
		if strings.HasPrefix(e.Name, "openblas") {
			continue
		}
		r := rand.New(rand.NewPCG(1, 2))
		for _, s := range shapes {
			for _, p := range randomProducts(r, s[0], s[1], s[2]) {
				e.setThreads(1)
				want := result(e.New(), p)
				for _, threads := range []int{2, 3, 7} {
					synctest.Test(t, func(t *testing.T) { // fails if a goroutine leaks
						e.setThreads(threads)
						if !slices.Equal(result(e.New(), p), want) {
							t.Errorf("%s %v: the results with %d threads and with one differ", e.Name, p, threads)
						}
					})
				}
			}
		}
	}
}

// After a warm-up call, matrix multiplication with the vek engine doesn't allocate.
func TestMatMulDoesNotAllocate(t *testing.T) {
	e, err := vek()
	if err != nil {
		t.Skip(err)
	}
	for _, threads := range []int{1, 3} {
		e.setThreads(threads)
		for _, s := range [][3]int{{4, 64, 50_000}, {4, 500, 784}, {300, 40, 300}, {2, 33_000, 20}} {
			g := e.New()
			for _, p := range randomProducts(rand.New(rand.NewPCG(1, 2)), s[0], s[1], s[2]) {
				if allocs := testing.AllocsPerRun(5, func() { g.Multiply(p) }); allocs > 0 {
					t.Errorf("%v on %d threads: %v allocations", p, threads, allocs)
				}
			}
		}
	}
}

func TestOpenBLASNameIncludesVersion(t *testing.T) {
	e, err := openBLAS()
	if err != nil {
		t.Skip(err) // the error says what to install
	}
	if !regexp.MustCompile(`^openblas \d+\.\d+\.\d+ \(\w+\)$`).MatchString(e.Name) {
		t.Errorf("Name = %q, want the form openblas X.Y.Z (core)", e.Name)
	}
}

// BenchmarkProducts measures the largest matrix multiplications in the models that "shardfeed train" uses: a 784×512
// linear layer with batch sizes 64 and 128, and the CNN's second convolution with batch size 8. Each runs on one
// thread and on all processors.
func BenchmarkProducts(b *testing.B) {
	for _, e := range availableEngines(b) {
		r := rand.New(rand.NewPCG(1, 2))
		for _, s := range []struct {
			layout  Layout
			m, n, k int
		}{
			{NT, 64, 512, 784}, {NN, 64, 784, 512}, {TN, 512, 784, 64},
			{NT, 128, 512, 784}, {NN, 128, 784, 512}, {TN, 512, 784, 128},
			{NN, 32, 512, 300}, {NT, 32, 300, 512}, {TN, 300, 512, 32},
		} {
			p := Product{s.layout, Overwrite, make([]float32, s.m*s.n), randomFloats(r, s.m*s.k), randomFloats(r, s.k*s.n), s.m, s.n, s.k}
			for _, threads := range slices.Compact([]int{1, runtime.GOMAXPROCS(0)}) {
				b.Run(fmt.Sprintf("%s/%v/threads=%d", e.Name, p, threads), func(b *testing.B) {
					e.setThreads(threads)
					defer e.setThreads(1)
					g := e.New()
					b.ReportAllocs()
					for b.Loop() {
						g.Multiply(p)
					}
					b.ReportMetric(2*float64(s.m*s.n*s.k*b.N)/1e9/b.Elapsed().Seconds(), "GFLOP/s")
				})
			}
		}
	}
}

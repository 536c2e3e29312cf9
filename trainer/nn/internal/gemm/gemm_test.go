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
)

// availableEngines returns the matrix multiplication implementations that this machine supports.
func availableEngines(t testing.TB) []*Engine {
	t.Helper()
	all := []*Engine{newGoEngine()}
	for name, load := range map[string]func() (*Engine, error){"vek": vek, "openblas": openBLAS} {
		if e, err := load(); err != nil {
			t.Logf("without %s: %v", name, err)
		} else {
			all = append(all, e)
		}
	}
	slices.SortFunc(all, func(a, b *Engine) int { return len(a.Name) - len(b.Name) })
	return all
}

// referenceMatMul computes c + a·b in float64, where a is an m×k matrix and b is a k×n matrix.
func referenceMatMul(c []float32, m, n, k int, a, b func(i, j int) float32) []float64 {
	sum := make([]float64, m*n)
	for i := range m {
		for j := range n {
			sum[i*n+j] = float64(c[i*n+j])
			for l := range k {
				sum[i*n+j] += float64(a(i, l)) * float64(b(l, j))
			}
		}
	}
	return sum
}

func randomFloats(r *rand.Rand, n int) []float32 {
	v := make([]float32, n)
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
			m, n, k := s[0], s[1], s[2]
			a, b := randomFloats(r, m*k), randomFloats(r, k*n)
			zero, nan := make([]float32, m*n), make([]float32, m*n)
			for i := range nan {
				nan[i] = float32(math.NaN()) // NT and NN must overwrite it
			}
			row := func(v []float32, cols int) func(i, j int) float32 {
				return func(i, j int) float32 { return v[i*cols+j] }
			}
			column := func(v []float32, rows int) func(i, j int) float32 {
				return func(i, j int) float32 { return v[j*rows+i] }
			}
			name := func(op string) string { return fmt.Sprintf("%s %s %v", e.Name, op, s) }
			c := slices.Clone(nan)
			g.NT(c, a, b, m, n, k)
			checkClose(t, name("NT"), c, referenceMatMul(zero, m, n, k, row(a, k), column(b, k)), k)
			c = slices.Clone(nan)
			g.NN(c, a, b, m, n, k)
			checkClose(t, name("NN"), c, referenceMatMul(zero, m, n, k, row(a, k), row(b, n)), k)
			start := randomFloats(r, m*n)
			c = slices.Clone(start)
			g.TN(c, a, b, m, n, k)
			checkClose(t, name("TN"), c, referenceMatMul(start, m, n, k, column(a, m), row(b, n)), k)
		}
	}
}

// The vek and pure Go engines compute identical matrix products with any number of threads. All shapes are large
// enough to be split across threads.
func TestResultsAreIndependentOfThreadCount(t *testing.T) {
	shapes := [][3]int{{129, 251, 127}, {64, 128, 512}, {1, 2053, 2053}, {2053, 1, 2053}, {2, 11, 200_003}, {70_001, 12, 5}, {5, 70_001, 12}}
	for _, e := range availableEngines(t) {
		if strings.HasPrefix(e.Name, "openblas") {
			continue
		}
		r := rand.New(rand.NewPCG(1, 2))
		for _, s := range shapes {
			m, n, k := s[0], s[1], s[2]
			a, b, start := randomFloats(r, m*k), randomFloats(r, k*n), randomFloats(r, m*n)
			var want [3][]float32
			for _, threads := range []int{1, 2, 3, 7} {
				synctest.Test(t, func(t *testing.T) { // fails if a goroutine leaks
					e.setThreads(threads)
					g := e.New()
					for i, f := range []func(c, a, b []float32, m, n, k int){g.NT, g.NN, g.TN} {
						c := slices.Clone(start)
						f(c, a, b, m, n, k)
						if threads == 1 {
							want[i] = c
						} else if !slices.Equal(c, want[i]) {
							t.Errorf("%s %s %v: %d threads compute other values than one", e.Name, []string{"NT", "NN", "TN"}[i], s, threads)
						}
					}
				})
			}
		}
	}
}

// After a warm-up call, matrix multiplication with the vek engine doesn't allocate. It would allocate if the vek
// library started goroutines itself.
func TestMatMulDoesNotAllocate(t *testing.T) {
	e, err := vek()
	if err != nil {
		t.Skip(err)
	}
	for _, threads := range []int{1, 3} {
		e.setThreads(threads)
		for _, s := range [][3]int{{4, 64, 50_000}, {4, 500, 784}, {300, 40, 300}, {2, 33_000, 20}} {
			m, n, k := s[0], s[1], s[2]
			g, a, b, c := e.New(), make([]float32, m*k), make([]float32, k*n), make([]float32, m*n)
			for op, f := range map[string]func(c, a, b []float32, m, n, k int){"NT": g.NT, "NN": g.NN, "TN": g.TN} {
				f(c, a, b, m, n, k) // allocates the scratch memory
				if allocs := testing.AllocsPerRun(3, func() { f(c, a, b, m, n, k) }); allocs > 0 {
					t.Errorf("%s %v on %d threads: %v allocations", op, s, threads, allocs)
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
			op      string
			m, n, k int
		}{
			{"NT", 64, 512, 784}, {"NN", 64, 784, 512}, {"TN", 512, 784, 64},
			{"NT", 128, 512, 784}, {"NN", 128, 784, 512}, {"TN", 512, 784, 128},
			{"NN", 32, 512, 300}, {"NT", 32, 300, 512}, {"TN", 300, 512, 32},
		} {
			c, x, y := randomFloats(r, s.m*s.n), randomFloats(r, s.m*s.k), randomFloats(r, s.k*s.n)
			for _, threads := range slices.Compact([]int{1, runtime.GOMAXPROCS(0)}) {
				b.Run(fmt.Sprintf("%s/%s/%dx%dx%d/threads=%d", e.Name, s.op, s.m, s.n, s.k, threads), func(b *testing.B) {
					e.setThreads(threads)
					defer e.setThreads(1)
					g := e.New()
					f := map[string]func(c, a, b []float32, m, n, k int){"NT": g.NT, "NN": g.NN, "TN": g.TN}[s.op]
					b.ReportAllocs()
					for b.Loop() {
						f(c, x, y, s.m, s.n, s.k)
					}
					b.ReportMetric(2*float64(s.m*s.n*s.k*b.N)/1e9/b.Elapsed().Seconds(), "GFLOP/s")
				})
			}
		}
	}
}

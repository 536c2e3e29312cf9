package kernels_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
)

func TestMain(m *testing.M) { os.Exit(cudasim.Main(m)) }

func openGPUOrSkip(t *testing.T) *gpu.Engine {
	t.Helper()
	if _, err := cuda.Count(); err != nil {
		t.Skip(err)
	}
	e, err := gpu.Open(0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	return e
}

// TestProducts checks the matrix multiplications NT, NN and TN against a naive CPU implementation. One case has more
// rows than fit in the Y dimension of a CUDA grid.
func TestProducts(t *testing.T) {
	e := openGPUOrSkip(t)
	r := rand.New(rand.NewPCG(1, 1))
	for _, size := range [][3]int{{1, 1, 1}, {2, 3, 4}, {5, 1, 7}, {33, 17, 65}, {64, 128, 30}, {65535*8 + 9, 1, 1}} {
		m, n, k := size[0], size[1], size[2]
		for _, kind := range []string{"NT", "NN", "TN"} {
			a, b, c := randomFloats(r, m*k), randomFloats(r, k*n), randomFloats(r, m*n)
			want := make([]float32, m*n)
			for i := range m {
				for j := range n {
					sum := 0.0
					for l := range k {
						x, y := i*k+l, l*n+j
						if kind == "TN" {
							x = l*m + i
						}
						if kind == "NT" {
							y = j*k + l
						}
						sum += float64(a[x]) * float64(b[y])
					}
					if kind == "TN" {
						sum += float64(c[i*n+j])
					}
					want[i*n+j] = float32(sum)
				}
			}
			fa, fb, fc := copyToGPU(t, e, a), copyToGPU(t, e, b), copyToGPU(t, e, c)
			p := kernels.Product{M: m, N: n, K: k, PitchA: k, PitchB: n, PitchC: n}
			switch kind {
			case "NT":
				p.TransposeB, p.PitchB = true, k
			case "TN":
				p.TransposeA, p.PitchA, p.Accumulate = true, m, true
			}
			err := e.Device.Do(func(th *cuda.Thread) error { return e.Kernels().Multiply(th, p, fc.Addr(), fa.Addr(), fb.Addr()) })
			if err != nil {
				t.Fatal(err)
			}
			got := make([]float32, m*n)
			if err := fc.Read(got); err != nil {
				t.Fatal(err)
			}
			for i := range got {
				if math.Abs(float64(got[i]-want[i])) > 1e-4 {
					t.Errorf("%s, %d×%d×%d by %s: value %d is %v, want %v", kind, m, n, k, e.BLAS, i, got[i], want[i])
					break
				}
			}
		}
	}
}

// TestWithoutBLAS reruns the matrix multiplication test in a subprocess with cuBLAS disabled, to check the fallback
// gemm kernel.
func TestWithoutBLAS(t *testing.T) {
	e := openGPUOrSkip(t)
	if os.Getenv("SHARDFEED_CUBLAS") == "none" {
		if e.BLAS != "a plain kernel" {
			t.Errorf("without cuBLAS, BLAS is %s", e.BLAS)
		}
		return
	}
	if cudasim.Present() && !strings.HasPrefix(e.BLAS, "cuBLAS 12.4") {
		t.Errorf("BLAS is %s", e.BLAS)
	}
	cmd := exec.Command(os.Args[0], "-test.run", "Products|WithoutBLAS")
	cmd.Env = append(os.Environ(), "SHARDFEED_CUBLAS=none")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// Launch must return an error for an unknown kernel or invalid arguments. A launch with zero elements succeeds.
func TestLaunchValidatesArguments(t *testing.T) {
	e := openGPUOrSkip(t)
	for _, c := range []struct {
		name string
		args []any
		n    int
		want string
	}{
		{"no kernel", nil, 1, "unknown kernel"},
		{"clear", nil, 1, "clear expects arguments of the PTX types [u64 u32], but got [u32]"},
		{"clear", []any{1.5}, 1, "but got [f64 u32]"},
		{"clear", []any{"x"}, 1, "but got [unknown u32]"},
		{"clear", []any{uintptr(0)}, math.MaxInt32 + 1, "exceeds the limit of 2^31-1"},
	} {
		err := e.Device.Do(func(t *cuda.Thread) error { return e.Kernels().LaunchFlat(t, t.Compute(), c.name, c.n, c.args...) })
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s(%v): %v, want %q", c.name, c.args, err, c.want)
		}
	}
	if err := e.Device.Do(func(t *cuda.Thread) error {
		return e.Kernels().LaunchFlat(t, t.Compute(), "clear", 0, uintptr(0))
	}); err != nil {
		t.Errorf("a launch without work: %v", err)
	}
}

func copyToGPU(t *testing.T, e *gpu.Engine, v []float32) trainer.Floats {
	t.Helper()
	f, err := e.Alloc(len(v))
	if err == nil {
		err = f.Write(v)
	}
	if err != nil {
		t.Fatal(fmt.Errorf("%d values: %w", len(v), err))
	}
	return f
}

func randomFloats(r *rand.Rand, n int) []float32 {
	v := make([]float32, n)
	for i := range v {
		v[i] = float32(r.NormFloat64())
	}
	return v
}

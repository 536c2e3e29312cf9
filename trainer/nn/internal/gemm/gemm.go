// Package gemm multiplies float32 matrices for package nn. An [Engine] is one implementation: OpenBLAS, AVX2 assembly
// ("vek") or pure Go. It creates [Multiplier] values, which compute the products. As in BLAS, T in a method name
// marks a transposed operand, and N an operand that is not transposed.
package gemm

import (
	"fmt"
	"sync/atomic"
)

// Multiplier computes the matrix products that the forward and backward passes need. Matrices are row-major, and must
// not overlap or be empty. Results are bitwise deterministic. A Multiplier holds scratch memory, and is not safe for
// concurrent use.
type Multiplier interface {
	// NT computes c = a·bᵀ. c is m×n, a is m×k and b is n×k.
	NT(c, a, b []float32, m, n, k int)
	// NN computes c = a·b. c is m×n, a is m×k and b is k×n.
	NN(c, a, b []float32, m, n, k int)
	// TN computes c += aᵀ·b. c is m×n, a is k×m and b is k×n.
	TN(c, a, b []float32, m, n, k int)
}

// Engine is a matrix multiplication backend, such as OpenBLAS.
type Engine struct {
	Name       string // library name, with its version and target CPU if known
	New        func() Multiplier
	setThreads func(int) // sets the number of threads used for each multiplication
}

var selectedEngine atomic.Pointer[Engine]

// Use selects the Engine that Current returns; see nn.SetBLAS. If the machine
// doesn't support it, Use returns an error and changes nothing.
func Use(name string, threads int) error {
	e, err := engineByName(name)
	if err != nil {
		return err
	}
	e.setThreads(max(1, threads))
	selectedEngine.Store(e)
	return nil
}

// Current returns the Engine in use.
func Current() *Engine {
	if e := selectedEngine.Load(); e != nil {
		return e
	}
	e, _ := engineByName("") // this never fails
	return e
}

func engineByName(name string) (*Engine, error) {
	switch name {
	case "":
		if e, err := openBLAS(); err == nil {
			return e, nil
		}
		if e, err := vek(); err == nil {
			return e, nil
		}
		return newGoEngine(), nil
	case "vek":
		return vek()
	case "openblas":
		return openBLAS()
	case "go":
		return newGoEngine(), nil
	}
	return nil, fmt.Errorf("unknown BLAS library %q: must be openblas, vek or go", name)
}

// Grow returns a slice of length n with unspecified contents. It reuses buf if buf has enough capacity.
func Grow(buf []float32, n int) []float32 {
	if cap(buf) < n {
		return make([]float32, n)
	}
	return buf[:n]
}

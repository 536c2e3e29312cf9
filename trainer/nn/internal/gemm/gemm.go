// Package gemm multiplies float32 matrices for package nn. An [Engine] is one implementation: OpenBLAS, assembly
// kernels for AVX-512, AVX2 and NEON ("vek"), or pure Go. It creates [Multiplier] values, which compute the products.
package gemm

import (
	"fmt"
	"sync/atomic"
)

// Product describes the multiplication of an M×K matrix by a K×N matrix. C receives the M×N result. The matrices are
// row-major, and must not overlap or be empty.
type Product struct {
	Layout  Layout
	Mode    Mode
	C, A, B []float32
	M, N, K int
}

// Layout indicates which operand of a Product is stored transposed. As in BLAS, T marks a transposed operand, and N
// one that is not.
type Layout int

const (
	NN Layout = iota // A·B
	NT               // A·Bᵀ, where B is N×K
	TN               // Aᵀ·B, where A is K×M
)

// Mode indicates what happens to the previous contents of Product.C.
type Mode int

const (
	Overwrite  Mode = iota // the product replaces them
	Accumulate             // the product is added to them
)

// Multiplier computes matrix products. Results are bitwise deterministic. A Multiplier holds scratch memory, and is
// not safe for concurrent use.
type Multiplier interface {
	Multiply(Product)
}

// Engine is a matrix multiplication backend, such as OpenBLAS.
type Engine struct {
	Name       string // library name, with its version and target CPU if known
	New        func() Multiplier
	setThreads func(int) // sets the number of threads used for each multiplication
}

var (
	selectedEngine  atomic.Pointer[Engine]
	selectedThreads atomic.Int64
)

// Use selects the Engine that Current returns; see nn.SetBLAS. If the machine
// doesn't support it, Use returns an error and changes nothing.
func Use(name string, threads int) error {
	e, err := engineByName(name)
	if err != nil {
		return err
	}
	e.setThreads(max(1, threads))
	selectedEngine.Store(e)
	selectedThreads.Store(int64(threads))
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

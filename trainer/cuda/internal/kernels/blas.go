package kernels

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// blas holds the cuBLAS library and its handle for one GPU.
type blas struct {
	library *nvidia.Library // nil if cuBLAS is unavailable
	handle  uintptr

	// These fields are passed to cuBLAS by pointer.
	one, zero float32
	version   int32
}

// blasFunctions lists the symbols that the cuBLAS library must export.
var blasFunctions = []string{
	"cublasCreate_v2", "cublasDestroy_v2", "cublasSetStream_v2", "cublasSetWorkspace_v2", "cublasSetMathMode",
	"cublasGetVersion_v2", "cublasGemmEx", "cublasGetStatusString",
}

// WorkspaceSize is the size of cuBLAS's workspace that NVIDIA recommends for its largest GPUs. Without a workspace,
// cuBLAS would allocate memory inside a CUDA graph.
const WorkspaceSize = 32 << 20

// open loads the first cuBLAS library that initializes successfully, and binds it to t's compute stream. If there is
// none, or SHARDFEED_CUBLAS is "none", matrix multiplication falls back to the slower gemm kernel.
func (b *blas) open(t *cuda.Thread, workspace uintptr) error {
	var closeErr error
	err := nvidia.LoadCuBLAS(blasFunctions, func(library *nvidia.Library) error {
		*b = blas{library: library, one: 1}
		err := b.createHandle(t, workspace)
		if err != nil {
			closeErr = errors.Join(closeErr, b.close())
		}
		return err
	})
	if closeErr != nil {
		return errors.Join(err, closeErr)
	}
	isExpected := errors.Is(err, nvidia.ErrDisabled) || errors.Is(err, nvidia.ErrNotInstalled)
	if err != nil && !isExpected {
		slog.Warn(fmt.Sprintf("cuBLAS is unavailable, so matrix multiplication will be slow: %v; "+
			"set SHARDFEED_CUBLAS to the path of a library that is compatible with the driver and the GPU, "+
			"or to none to silence this warning", err))
	}
	return nil
}

// createHandle creates the cuBLAS handle and binds it to t's compute stream. The caller must close b, even if an
// error is returned.
func (b *blas) createHandle(t *cuda.Thread, workspace uintptr) error {
	if err := b.call("cublasCreate_v2", uintptr(unsafe.Pointer(&b.handle))); err != nil {
		b.library = nil // there is no handle to destroy
		return err
	}
	const float32Sums = 16 // CUBLAS_MATH_DISALLOW_REDUCED_PRECISION_REDUCTION
	return cmp.Or(
		b.call("cublasSetMathMode", b.handle, float32Sums),
		b.call("cublasGetVersion_v2", b.handle, uintptr(unsafe.Pointer(&b.version))),
		b.call("cublasSetStream_v2", b.handle, t.Compute().Handle()),
		b.call("cublasSetWorkspace_v2", b.handle, workspace, WorkspaceSize)) // last, because setting the stream resets it
}

func (b *blas) close() error {
	if b.library == nil {
		return nil
	}
	err := b.call("cublasDestroy_v2", b.handle)
	if err == nil {
		b.library = nil
	}
	return err
}

//go:uintptrescapes
func (b *blas) call(name string, args ...uintptr) error {
	status := b.library.Call(name, args...)
	if status == 0 {
		return nil
	}
	return fmt.Errorf("kernels: %s: %s (%d)", strings.TrimSuffix(name, "_v2"), b.library.Text("cublasGetStatusString", uintptr(status)), status)
}

// BLAS returns the name of the matrix multiplication implementation, such as "cuBLAS 12.4" or "a plain kernel".
func (s *Set) BLAS() string {
	if s.blas.library == nil {
		return "a plain kernel"
	}
	return fmt.Sprintf("cuBLAS %d.%d", s.blas.version/10000, s.blas.version/100%100)
}

// Product describes c = a·b for row-major matrices, where a is M×K and b is K×N. No size may be 0. Sums are float32,
// and TF32 is not used.
type Product struct {
	M, N, K                int
	PitchA, PitchB, PitchC int  // the number of values from one stored row to the next
	TransposeA, TransposeB bool // whether the transpose of the matrix is stored
	Accumulate             bool // whether to add the product to c
	// The matrices are float32, unless these fields are set. BFloat16Result requires BFloat16Inputs.
	BFloat16Inputs, BFloat16Result bool
}

// Multiply queues p on the compute stream. c, a and b are GPU addresses.
func (s *Set) Multiply(t *cuda.Thread, p Product, c, a, b uintptr) error {
	l := &s.blas
	if l.library == nil {
		return s.multiplyPlainly(t, p, c, a, b)
	}
	const (
		compute32F  = 68             // CUBLAS_COMPUTE_32F
		defaultGemm = math.MaxUint32 // the C int -1, which is CUBLAS_GEMM_DEFAULT
	)
	beta := &l.zero
	if p.Accumulate {
		beta = &l.one
	}
	inputs := dataType(p.BFloat16Inputs)
	// cuBLAS is column-major, so it computes cᵀ = bᵀ·aᵀ.
	return l.call("cublasGemmEx", l.handle, operation(p.TransposeB), operation(p.TransposeA), uintptr(p.N), uintptr(p.M), uintptr(p.K),
		uintptr(unsafe.Pointer(&l.one)), b, inputs, uintptr(p.PitchB), a, inputs, uintptr(p.PitchA),
		uintptr(unsafe.Pointer(beta)), c, dataType(p.BFloat16Result), uintptr(p.PitchC), compute32F, defaultGemm)
}

// multiplyPlainly is like Multiply, but uses the slow kernel that replaces cuBLAS.
func (s *Set) multiplyPlainly(t *cuda.Thread, p Product, c, a, b uintptr) error {
	aRow, aColumn, bRow, bColumn := p.PitchA, 1, p.PitchB, 1
	if p.TransposeA {
		aRow, aColumn = aColumn, aRow
	}
	if p.TransposeB {
		bRow, bColumn = bColumn, bRow
	}
	return s.LaunchFlat(t, t.Compute(), Typed("gemm", p.BFloat16Inputs), p.M*p.N,
		c, a, b, p.PitchC, aRow, aColumn, bRow, bColumn, !p.BFloat16Result, p.Accumulate, p.M, p.N, p.K)
}

func operation(transpose bool) uintptr {
	const (
		unchanged  = 0 // CUBLAS_OP_N
		transposed = 1 // CUBLAS_OP_T
	)
	if transpose {
		return transposed
	}
	return unchanged
}

func dataType(isBFloat16 bool) uintptr {
	const (
		float    = 0  // CUDA_R_32F
		bfloat16 = 14 // CUDA_R_16BF
	)
	if isBFloat16 {
		return bfloat16
	}
	return float
}

package kernels

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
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
var blasFunctions = []string{"cublasCreate_v2", "cublasDestroy_v2", "cublasSetStream_v2", "cublasGetVersion_v2", "cublasSgemm_v2", "cublasGetStatusString"}

// open loads the first cuBLAS library that initializes successfully, and binds it to t's compute stream. If there is
// none, or SHARDFEED_CUBLAS is "none", matrix multiplication falls back to the slower gemm kernel.
func (b *blas) open(t *cuda.Thread) error {
	var closeErr error
	err := nvidia.LoadCuBLAS(blasFunctions, func(library *nvidia.Library) error {
		*b = blas{library: library, one: 1}
		err := b.createHandle(t)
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
func (b *blas) createHandle(t *cuda.Thread) error {
	if err := b.call("cublasCreate_v2", uintptr(unsafe.Pointer(&b.handle))); err != nil {
		b.library = nil // there is no handle to destroy
		return err
	}
	return cmp.Or(
		b.call("cublasGetVersion_v2", b.handle, uintptr(unsafe.Pointer(&b.version))),
		b.call("cublasSetStream_v2", b.handle, t.Compute().Handle()))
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

// NT queues c = a·bᵀ on the compute stream. a, b and c are the GPU addresses of row-major float32 matrices: c is m×n,
// a is m×k and b is n×k. TF32 is not used.
func (s *Set) NT(t *cuda.Thread, c, a, b uintptr, m, n, k int) error {
	return s.multiply(t, c, a, b, m, n, k, 0, 1, 0)
}

// NN is like NT, but queues c = a·b, where b is k×n.
func (s *Set) NN(t *cuda.Thread, c, a, b uintptr, m, n, k int) error {
	return s.multiply(t, c, a, b, m, n, k, 0, 0, 0)
}

// TN is like NT, but queues c += aᵀ·b, where a is k×m and b is k×n.
func (s *Set) TN(t *cuda.Thread, c, a, b uintptr, m, n, k int) error {
	return s.multiply(t, c, a, b, m, n, k, 1, 0, 1)
}

// multiply queues c = op(a)·op(b), where op transposes a if transA is 1, and b if transB is 1. If accumulate is 1,
// the product is added to c instead. Because cuBLAS is column-major, it is asked to compute cᵀ = op(b)ᵀ·op(a)ᵀ.
func (s *Set) multiply(t *cuda.Thread, c, a, b uintptr, m, n, k, transA, transB, accumulate int) error {
	l := &s.blas
	isEmpty := m == 0 || n == 0 || k == 0
	if l.library == nil || isEmpty {
		return s.Launch2(t, t.Compute(), "gemm", n, m, c, a, b, k, transA, transB, accumulate)
	}
	lda, ldb, beta := k, n, &l.zero
	if transA == 1 {
		lda = m
	}
	if transB == 1 {
		ldb = k
	}
	if accumulate == 1 {
		beta = &l.one
	}
	return l.call("cublasSgemm_v2", l.handle, uintptr(transB), uintptr(transA), uintptr(n), uintptr(m), uintptr(k),
		uintptr(unsafe.Pointer(&l.one)), b, uintptr(ldb), a, uintptr(lda), uintptr(unsafe.Pointer(beta)), c, uintptr(n))
}

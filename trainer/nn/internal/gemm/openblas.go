//go:build (linux || darwin) && (amd64 || arm64) && !static && !noopenblas

package gemm

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"unsafe"

	"github.com/ebitengine/purego"
)

// sgemm is the address of the function sgemm_ in OpenBLAS.
var sgemm uintptr

// openBLAS loads the system's OpenBLAS. It uses one thread by default, since
// ranks on the same machine would compete for the processors.
var openBLAS = sync.OnceValues(func() (*Engine, error) {
	names := []string{"libopenblas.so.0", "libopenblas.so"}
	if runtime.GOOS == "darwin" {
		names = []string{"libopenblas.dylib", "/opt/homebrew/opt/openblas/lib/libopenblas.dylib", "/usr/local/opt/openblas/lib/libopenblas.dylib"}
	}
	runtime.LockOSThread() // each thread has its own dlerror
	defer runtime.UnlockOSThread()
	var lib uintptr
	var err error
	for _, name := range names {
		if lib, err = purego.Dlopen(name, purego.RTLD_NOW|purego.RTLD_LOCAL); err == nil {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot load openblas: %w; install libopenblas0 (Debian, Ubuntu) or openblas (Fedora, "+
			"Arch, Homebrew)", err)
	}
	address := map[string]uintptr{}
	for _, f := range []string{"sgemm_", "openblas_set_num_threads", "openblas_get_config", "openblas_get_corename"} {
		if address[f], err = purego.Dlsym(lib, f); err != nil {
			return nil, fmt.Errorf("function %s not found in openblas: %w; check that the installed library is OpenBLAS",
				f, err)
		}
	}
	var config, core func() string
	var threads func(int32)
	purego.RegisterFunc(&config, address["openblas_get_config"])
	purego.RegisterFunc(&core, address["openblas_get_corename"])
	purego.RegisterFunc(&threads, address["openblas_set_num_threads"])
	threads(1)
	sgemm = address["sgemm_"]
	name := "openblas"
	if words := strings.Fields(config()); len(words) > 1 && words[0] == "OpenBLAS" { // "OpenBLAS 0.3.21 DYNAMIC_ARCH …"
		name += " " + words[1]
	}
	return &Engine{fmt.Sprintf("%s (%s)", name, core()), func() Multiplier { return new(openGemm) }, func(n int) { threads(int32(n)) }}, nil
})

// openGemm is a Multiplier that calls OpenBLAS's sgemm_, and its fields hold the arguments for that call. It uses the
// Fortran interface, which takes every argument by pointer, so that a call allocates only the argument list.
//
// Fortran is column-major, so it sees row-major matrices as transposed. To compensate, openGemm computes cᵀ = bᵀ·aᵀ.
type openGemm struct {
	m, n, k, lda, ldb, ldc int32
	alpha, beta            float32
	transA, transB         [1]byte
}

func (g *openGemm) Multiply(p Product) {
	var beta float32
	if p.Mode == Accumulate {
		beta = 1
	}
	switch p.Layout {
	case NT:
		g.setArgs(p.N, p.M, p.K, 'T', 'N', p.K, p.K, beta)
	case NN:
		g.setArgs(p.N, p.M, p.K, 'N', 'N', p.N, p.K, beta)
	case TN:
		g.setArgs(p.N, p.M, p.K, 'N', 'T', p.N, p.M, beta)
	}
	g.call(p.C, p.B, p.A)
}

// setArgs stores the sgemm_ arguments for computing c = beta·c + op(a)·op(b) on column-major matrices.
func (g *openGemm) setArgs(m, n, k int, transA, transB byte, lda, ldb int, beta float32) {
	*g = openGemm{int32(m), int32(n), int32(k), int32(lda), int32(ldb), int32(m), 1, beta, [1]byte{transA}, [1]byte{transB}}
}

func (g *openGemm) call(c, a, b []float32) {
	purego.SyscallN(sgemm,
		uintptr(unsafe.Pointer(&g.transA)), uintptr(unsafe.Pointer(&g.transB)),
		uintptr(unsafe.Pointer(&g.m)), uintptr(unsafe.Pointer(&g.n)), uintptr(unsafe.Pointer(&g.k)),
		uintptr(unsafe.Pointer(&g.alpha)), uintptr(unsafe.Pointer(&a[0])), uintptr(unsafe.Pointer(&g.lda)),
		uintptr(unsafe.Pointer(&b[0])), uintptr(unsafe.Pointer(&g.ldb)),
		uintptr(unsafe.Pointer(&g.beta)), uintptr(unsafe.Pointer(&c[0])), uintptr(unsafe.Pointer(&g.ldc)),
		1, 1) // lengths of the strings transA and transB
}

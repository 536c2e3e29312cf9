package gemm

import (
	"errors"

	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// A kernel is an assembly routine that computes one tile of a matrix product, keeping the whole tile in vector
// registers.
//
// Every kernel computes each element in the same way: it starts at 0, and adds the products in order, with fused
// multiply-add instructions. Therefore all kernels produce the same bits.
type kernel struct {
	name       string // the instruction set
	rows, cols int    // the size of a tile
	// assembly computes c = a·b, or c += a·b if accumulate is set. a is rows×depth, and aStep is the distance
	// between its columns. b is depth×cols and contiguous.
	assembly func(c, a, b *float32, cStride, aStride, aStep, depth int, accumulate bool)
}

// multiply computes one tile, after checking that the assembly will stay within the bounds of its operands.
func (k *kernel) multiply(c, a simd.Strided, b []float32, depth int, mode Mode) {
	_ = b[depth*k.cols-1]
	k.assembly(c.Pointer(k.rows, k.cols), a.Pointer(k.rows, depth), &b[0], c.Stride, a.Stride, 1, depth, mode == Accumulate)
}

// vek returns an Engine that uses the fastest kernel that the CPU supports.
func vek() (*Engine, error) {
	kernels := supportedKernels()
	if len(kernels) == 0 {
		return nil, errors.New("the vek backend requires an arm64 processor, or an x86-64 processor with AVX2 and FMA; " +
			"select the go backend with SHARDFEED_BLAS or nn.SetBLAS")
	}
	return newBlockedEngine(kernels[0]), nil
}

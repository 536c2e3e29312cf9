//go:build amd64 || arm64

package gemm

// addDots adds the dot products of n slices to their sums, term by term, with fused multiply-add instructions. No slice
// may be deeper than depthLimit. Meanwhile, it prefetches the memory from prefetch onwards, which need not be valid.
// On x86-64, it requires AVX2 and FMA, as the kernels do.
//
//go:noescape
func addDots(slices *dotSlice, n, bStride, depthLimit int, prefetch *float32)

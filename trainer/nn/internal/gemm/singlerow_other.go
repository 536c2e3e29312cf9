//go:build !amd64 && !arm64

package gemm

// addDots is never called, because this architecture has no kernel.
func addDots(slices *dotSlice, n, bStride, depthLimit int, prefetch *float32) { panic("unreachable") }

//go:build !amd64 && !arm64

package winograd

// useAssembly is always false on this architecture, so transformVectors is never called.
var useAssembly = false

func transformVectors(t transform, dst, src *float32, dstStride, srcStride, dstStep, srcStep, count, cols int) {
	panic("unreachable")
}

//go:build !arm64

package pixels

// tryComputePlane is a stub for a fast path that exists only on arm64. It returns false, so that the caller falls
// back to lookUpPlane.
func tryComputePlane[T any](dst []T, pix []byte, table *[256]T) bool { return false }

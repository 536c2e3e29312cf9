//go:build !arm64

package pixels

// computePlane leaves every table to lookUpPlane.
func computePlane[T any](dst []T, pix []byte, table *[256]T) bool { return false }

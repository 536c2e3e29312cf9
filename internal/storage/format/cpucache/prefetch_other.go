//go:build !amd64 && !arm64

package cpucache

// Prefetch does nothing on this architecture.
func Prefetch([]byte) {}

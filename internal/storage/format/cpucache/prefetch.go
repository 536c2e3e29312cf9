//go:build amd64 || arm64

package cpucache

// Prefetch starts loading b into the CPU caches and returns immediately. It does nothing if b belongs to a
// memory-mapped file whose pages are no longer available.
//
//go:noescape
func Prefetch(b []byte)

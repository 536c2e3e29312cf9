//go:build !race

package cpucache

import "unsafe"

// CopyUncached copies src to dst, which must have the same length. The writes bypass
// the CPU caches: dst is not read first, and evicts nothing.
func CopyUncached(dst, src []byte) {
	const line = 64
	head := min(int(-uintptr(unsafe.Pointer(unsafe.SliceData(dst)))%line), len(src))
	tail := len(src) - (len(src)-head)%line
	copy(dst[:head], src)
	copyLines(dst[head:tail], src[head:tail])
	copy(dst[tail:], src[tail:])
}

// copyLines copies whole cache lines. dst must be aligned to a cache line.
//
//go:noescape
func copyLines(dst, src []byte)

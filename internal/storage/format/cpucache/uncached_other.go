//go:build !amd64 || race

package cpucache

// CopyUncached copies src to dst.
func CopyUncached(dst, src []byte) { copy(dst, src) }

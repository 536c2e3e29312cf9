package neon

import "golang.org/x/sys/cpu"

// BlockPixels is the kernels' block size. Most kernels require the pixel count to be a positive multiple of it.
const BlockPixels = 16

// Enabled reports whether the NEON kernels should be used. GODEBUG=cpu.asimd=off disables them, although the Go
// runtime then warns about an unknown CPU feature.
func Enabled() bool { return cpu.ARM64.HasASIMD }

// VectorPixels returns how many of n pixels a NEON kernel can process: n rounded down to a multiple of BlockPixels,
// or 0 if NEON is disabled.
func VectorPixels(n int) int {
	if !Enabled() {
		return 0
	}
	return n &^ (BlockPixels - 1)
}

package neon

import "golang.org/x/sys/cpu"

// Block is the number of pixels that most kernels need a positive multiple of.
const Block = 16

// Enabled reports whether to use the kernels. GODEBUG=cpu.asimd=off turns them off, although Go's
// runtime warns that it doesn't know that name.
func Enabled() bool { return cpu.ARM64.HasASIMD }

// WholeBlocks returns how many of n pixels to give to a kernel. It is 0 if they are turned off.
func WholeBlocks(n int) int {
	if !Enabled() {
		return 0
	}
	return n &^ (Block - 1)
}

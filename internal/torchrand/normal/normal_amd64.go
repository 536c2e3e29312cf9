package normal

import "golang.org/x/sys/cpu"

// boxMuller is like boxMullerGeneric, but uses AVX2 and FMA instructions if the CPU supports them.
func boxMuller(dst []float32, words []uint32) {
	if !cpu.X86.HasAVX2 || !cpu.X86.HasFMA {
		boxMullerGeneric(dst, words)
		return
	}
	boxMullerAVX2(dst[:len(words)], words)
}

//go:noescape
func boxMullerAVX2(dst []float32, words []uint32)

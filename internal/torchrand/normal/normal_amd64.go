package normal

import "golang.org/x/sys/cpu"

// boxMuller does what boxMullerPlain does.
func boxMuller(dst []float32, words []uint32) {
	if !cpu.X86.HasAVX2 || !cpu.X86.HasFMA {
		boxMullerPlain(dst, words)
		return
	}
	boxMullerAVX2(dst[:len(words)], words)
}

//go:noescape
func boxMullerAVX2(dst []float32, words []uint32)

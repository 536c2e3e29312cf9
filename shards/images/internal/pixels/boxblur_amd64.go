package pixels

import "golang.org/x/sys/cpu"

func hasVectors() bool { return cpu.X86.HasAVX2 }

// weigh is pass for a positive multiple of 32 bytes, after the margins are filled.
func (b box) weigh(dst, src []byte, step int) {
	boxPassAVX2(dst, src, step, 2*b.radius+1, b.inner, b.outer)
}

//go:noescape
func boxPassAVX2(dst, src []byte, step, length int, inner, outer uint32)

package pixels

import "golang.org/x/sys/cpu"

func hasSIMD() bool { return cpu.X86.HasAVX2 }

// convolve applies the box filter to src using AVX2, and writes the result to dst. Neighboring values are step bytes
// apart. len(dst) must be a positive multiple of 32, and src must already be padded on both sides.
func (b boxFilter) convolve(dst, src []byte, step int) {
	boxPassAVX2(dst, src, step, 2*b.radius+1, b.inner, b.outer)
}

//go:noescape
func boxPassAVX2(dst, src []byte, step, length int, inner, outer uint32)

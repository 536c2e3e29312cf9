package images

import (
	"golang.org/x/sys/cpu"

	"github.com/shardfeed/shardfeed/batch"
)

// pickChannel copies one channel of a line.
func pickChannel(dst, line []byte, channel int) {
	n := len(dst) &^ 31
	if n > 0 && cpu.X86.HasAVX2 {
		pickChannelAVX2(dst[:n], line[:4*n], 8*channel)
		dst, line = dst[n:], line[4*n:]
	}
	pickChannelSlowly(dst, line, channel)
}

// dropAlpha copies the first three channels of a line.
func dropAlpha(dst, line []byte) {
	n := len(line) / 4 &^ 7
	if n > 0 && cpu.X86.HasAVX2 {
		dropAlphaAVX2(dst[:3*n], line[:4*n])
		dst, line = dst[3*n:], line[4*n:]
	}
	dropAlphaSlowly(dst, line)
}

// normalize converts values to a wider type.
func normalize(dst, values []byte, n *norm, t batch.Type) {
	done := 0
	if len(values) >= 8 && isFloat(t) && cpu.X86.HasAVX2 { // these processors also have F16C
		done = len(values) &^ 7
		normalizeAVX2(dst[:done*t.Size()], values[:done], n, t == batch.Float16, t == batch.BFloat16)
	}
	normalizeSlowly(dst, values, n, t, done)
}

//go:noescape
func pickChannelAVX2(dst, line []byte, shift int)

//go:noescape
func dropAlphaAVX2(dst, line []byte)

//go:noescape
func normalizeAVX2(dst, values []byte, n *norm, float16, bfloat16 bool)

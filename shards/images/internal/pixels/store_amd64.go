package pixels

import "golang.org/x/sys/cpu"

// PickChannel copies one channel of a line.
func PickChannel(dst, line []byte, channel int) {
	n := len(dst) &^ 31
	if n > 0 && cpu.X86.HasAVX2 {
		pickChannelAVX2(dst[:n], line[:4*n], 8*channel)
		dst, line = dst[n:], line[4*n:]
	}
	pickChannelSlowly(dst, line, channel)
}

// DropAlpha copies the first three channels of a line.
func DropAlpha(dst, line []byte) {
	n := len(line) / 4 &^ 7
	if n > 0 && cpu.X86.HasAVX2 {
		dropAlphaAVX2(dst[:3*n], line[:4*n])
		dst, line = dst[3*n:], line[4*n:]
	}
	dropAlphaSlowly(dst, line)
}

//go:noescape
func pickChannelAVX2(dst, line []byte, shift int)

//go:noescape
func dropAlphaAVX2(dst, line []byte)

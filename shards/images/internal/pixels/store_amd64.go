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

// lookUpFloats replaces one channel of each pixel with its entry in a table.
func lookUpFloats(dst, pix []byte, channel int, table *[256]float32) {
	n := len(dst) &^ 31
	if n > 0 && cpu.X86.HasAVX2 {
		lookUpFloatsAVX2(dst[:n], pix[:n], channel, table)
		dst, pix = dst[n:], pix[n:]
	}
	lookUpFloatsSlowly(dst, pix, channel, table)
}

//go:noescape
func lookUpFloatsAVX2(dst, pix []byte, channel int, table *[256]float32)

//go:noescape
func pickChannelAVX2(dst, line []byte, shift int)

//go:noescape
func dropAlphaAVX2(dst, line []byte)

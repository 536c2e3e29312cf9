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

// storeFloats is ToFloats for one channel.
func storeFloats(dst, pix []byte, channel int, multiply bool, norms []Norm) {
	if !cpu.X86.HasAVX2 || len(dst) < 32 || len(norms) > 1 {
		storeFloatsSlowly(dst, pix, channel, multiply, norms)
		return
	}
	f := formulaFor(channel, multiply, norms)
	n, last := len(dst)&^31, len(dst)-32
	storeFloatsAVX2(dst[:n], pix[:n], 8*channel, &f)
	storeFloatsAVX2(dst[last:], pix[last:len(dst)], 8*channel, &f) // the rest, and some values again
}

//go:noescape
func storeFloatsAVX2(dst, pix []byte, shift int, f *floatFormula)

// Opaque stores an image as Pillow holds RGB: with 255 as the fourth byte of each pixel.
func Opaque(dst []byte, m *Image) {
	n := wholeVectors(len(dst))
	if n > 0 {
		opaqueAVX2(dst[:n], m.Pix[:n])
	}
	opaqueSlowly(dst[n:], m.Pix[n:])
}

// SpreadGray makes a pixel with three equal channels of each byte of gray.
func SpreadGray(line, gray []byte) {
	n := wholeVectors(4 * len(gray))
	if n > 0 {
		spreadGrayAVX2(line[:n], gray[:n/4])
	}
	spreadGraySlowly(line[n:], gray[n/4:])
}

//go:noescape
func opaqueAVX2(dst, pix []byte)

//go:noescape
func spreadGrayAVX2(line, gray []byte)

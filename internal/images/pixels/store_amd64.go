package pixels

import "golang.org/x/sys/cpu"

// PickChannel copies the given channel of each 4-byte pixel in line to dst, one byte per pixel.
func PickChannel(dst, line []byte, channel int) {
	n := len(dst) &^ 31
	if n > 0 && cpu.X86.HasAVX2 {
		pickChannelAVX2(dst[:n], line[:4*n], 8*channel)
		dst, line = dst[n:], line[4*n:]
	}
	pickChannelGeneric(dst, line, channel)
}

// DropAlpha converts the RGBA pixels in line to 3-byte RGB pixels in dst.
func DropAlpha(dst, line []byte) {
	n := len(line) / 4 &^ 7
	if n > 0 && cpu.X86.HasAVX2 {
		dropAlphaAVX2(dst[:3*n], line[:4*n])
		dst, line = dst[3*n:], line[4*n:]
	}
	dropAlphaGeneric(dst, line)
}

//go:noescape
func pickChannelAVX2(dst, line []byte, shift int)

//go:noescape
func dropAlphaAVX2(dst, line []byte)

// storeFloats converts the given channel of each pixel in pix to a normalized float32 in dst. See ToFloats for the
// meaning of multiply and norms.
func storeFloats(dst, pix []byte, channel int, multiply bool, norms []Norm) {
	if !cpu.X86.HasAVX2 || len(dst) < 32 || len(norms) > 1 {
		storeFloatsGeneric(dst, pix, channel, multiply, norms)
		return
	}
	f := newFloatFormula(channel, multiply, norms)
	n, last := len(dst)&^31, len(dst)-32
	storeFloatsAVX2(dst[:n], pix[:n], 8*channel, &f)
	storeFloatsAVX2(dst[last:], pix[last:len(dst)], 8*channel, &f) // the last group may overlap the previous one
}

//go:noescape
func storeFloatsAVX2(dst, pix []byte, shift int, f *floatFormula)

// StoreOpaque writes m to dst in Pillow's in-memory RGB format, in which the fourth byte of each pixel is 255.
func StoreOpaque(dst []byte, m *Image) {
	n := vectorBytes(len(dst))
	if n > 0 {
		opaqueAVX2(dst[:n], m.Pix[:n])
	}
	opaqueGeneric(dst[n:], m.Pix[n:])
}

// SpreadGray expands each byte of gray to a pixel in line with that value in every channel.
func SpreadGray(line, gray []byte) {
	n := vectorBytes(4 * len(gray))
	if n > 0 {
		spreadGrayAVX2(line[:n], gray[:n/4])
	}
	spreadGrayGeneric(line[n:], gray[n/4:])
}

//go:noescape
func opaqueAVX2(dst, pix []byte)

//go:noescape
func spreadGrayAVX2(line, gray []byte)

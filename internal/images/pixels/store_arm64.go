package pixels

import "github.com/shardfeed/shardfeed/internal/images/neon"

// PickChannel copies the given channel of each 4-byte pixel in line to dst, one byte per pixel.
func PickChannel(dst, line []byte, channel int) {
	n := neon.VectorPixels(len(dst))
	if n > 0 {
		neon.PickChannel(dst[:n], line[:4*n], channel)
	}
	pickChannelGeneric(dst[n:], line[4*n:], channel)
}

// DropAlpha converts the RGBA pixels in line to 3-byte RGB pixels in dst.
func DropAlpha(dst, line []byte) {
	n := neon.VectorPixels(len(line) / 4)
	if n > 0 {
		neon.DropAlpha(dst[:3*n], line[:4*n])
	}
	dropAlphaGeneric(dst[3*n:], line[4*n:])
}

// storeFloats converts the given channel of each pixel in pix to a normalized float32 in dst. See ToFloats for the
// meaning of multiply and norms.
func storeFloats(dst, pix []byte, channel int, multiply bool, norms []Norm) {
	n := vectorBytes(len(dst))
	if n == 0 || len(norms) > 1 {
		storeFloatsGeneric(dst, pix, channel, multiply, norms)
		return
	}
	f := newFloatFormula(channel, multiply, norms)
	neon.StoreFloats(dst[:n], pix[:n], channel, f.high, f.low, f.mean, f.std)
	last := len(dst) - 4*neon.BlockPixels // the last group may overlap the previous one
	neon.StoreFloats(dst[last:], pix[last:len(dst)], channel, f.high, f.low, f.mean, f.std)
}

// StoreOpaque writes m to dst in Pillow's in-memory RGB format, in which the fourth byte of each pixel is 255.
func StoreOpaque(dst []byte, m *Image) {
	n := vectorBytes(len(dst))
	if n > 0 {
		neon.Opaque(dst[:n], m.Pix[:n])
	}
	opaqueGeneric(dst[n:], m.Pix[n:])
}

// SpreadGray expands each byte of gray to a pixel in line with that value in every channel.
func SpreadGray(line, gray []byte) {
	n := neon.VectorPixels(len(gray))
	if n > 0 {
		neon.SpreadGray(line[:4*n], gray[:n])
	}
	spreadGrayGeneric(line[4*n:], gray[n:])
}

package pixels

import "github.com/shardfeed/shardfeed/shards/images/internal/neon"

// PickChannel copies one channel of a line.
func PickChannel(dst, line []byte, channel int) {
	n := neon.WholeBlocks(len(dst))
	if n > 0 {
		neon.PickChannel(dst[:n], line[:4*n], channel)
	}
	pickChannelSlowly(dst[n:], line[4*n:], channel)
}

// DropAlpha copies the first three channels of a line.
func DropAlpha(dst, line []byte) {
	n := neon.WholeBlocks(len(line) / 4)
	if n > 0 {
		neon.DropAlpha(dst[:3*n], line[:4*n])
	}
	dropAlphaSlowly(dst[3*n:], line[4*n:])
}

// storeFloats is ToFloats for one channel.
func storeFloats(dst, pix []byte, channel int, multiply bool, norms []Norm) {
	n := wholeBlocks(len(dst))
	if n == 0 || len(norms) > 1 {
		storeFloatsSlowly(dst, pix, channel, multiply, norms)
		return
	}
	f := formulaFor(channel, multiply, norms)
	neon.StoreFloats(dst[:n], pix[:n], channel, f.high, f.low, f.mean, f.std)
	last := len(dst) - 4*neon.Block // the rest, and some values again
	neon.StoreFloats(dst[last:], pix[last:len(dst)], channel, f.high, f.low, f.mean, f.std)
}

// Opaque stores an image as Pillow holds RGB: with 255 as the fourth byte of each pixel.
func Opaque(dst []byte, m *Image) {
	n := wholeBlocks(len(dst))
	if n > 0 {
		neon.Opaque(dst[:n], m.Pix[:n])
	}
	opaqueSlowly(dst[n:], m.Pix[n:])
}

// SpreadGray makes a pixel with three equal channels of each byte of gray.
func SpreadGray(line, gray []byte) {
	n := neon.WholeBlocks(len(gray))
	if n > 0 {
		neon.SpreadGray(line[:4*n], gray[:n])
	}
	spreadGraySlowly(line[4*n:], gray[n:])
}

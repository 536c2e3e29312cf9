//go:build !amd64 && !arm64

package pixels

// PickChannel copies one channel of a line.
func PickChannel(dst, line []byte, channel int) { pickChannelSlowly(dst, line, channel) }

// DropAlpha copies the first three channels of a line.
func DropAlpha(dst, line []byte) { dropAlphaSlowly(dst, line) }

func storeFloats(dst, pix []byte, channel int, multiply bool, norms []Norm) {
	storeFloatsSlowly(dst, pix, channel, multiply, norms)
}

// Opaque stores an image as Pillow holds RGB: with 255 as the fourth byte of each pixel.
func Opaque(dst []byte, m *Image) { opaqueSlowly(dst, m.Pix) }

// SpreadGray makes a pixel with three equal channels of each byte of gray.
func SpreadGray(line, gray []byte) { spreadGraySlowly(line, gray) }

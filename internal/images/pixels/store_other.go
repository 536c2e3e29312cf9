//go:build !amd64 && !arm64

package pixels

// PickChannel copies the given channel of each 4-byte pixel in line to dst, one byte per pixel.
func PickChannel(dst, line []byte, channel int) { pickChannelGeneric(dst, line, channel) }

// DropAlpha converts the RGBA pixels in line to 3-byte RGB pixels in dst.
func DropAlpha(dst, line []byte) { dropAlphaGeneric(dst, line) }

func storeFloats(dst, pix []byte, channel int, multiply bool, norms []Norm) {
	storeFloatsGeneric(dst, pix, channel, multiply, norms)
}

// StoreOpaque writes m to dst in Pillow's in-memory RGB format, in which the fourth byte of each pixel is 255.
func StoreOpaque(dst []byte, m *Image) { opaqueGeneric(dst, m.Pix) }

// SpreadGray expands each byte of gray to a pixel in line with that value in every channel.
func SpreadGray(line, gray []byte) { spreadGrayGeneric(line, gray) }

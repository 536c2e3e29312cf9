//go:build !amd64

package pixels

// PickChannel copies one channel of a line.
func PickChannel(dst, line []byte, channel int) { pickChannelSlowly(dst, line, channel) }

// DropAlpha copies the first three channels of a line.
func DropAlpha(dst, line []byte) { dropAlphaSlowly(dst, line) }

func storeFloats(dst, pix []byte, channel int, multiply bool, norms []Norm) {
	storeFloatsSlowly(dst, pix, channel, multiply, norms)
}

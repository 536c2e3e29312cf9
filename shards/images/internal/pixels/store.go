package pixels

import "encoding/binary"

// Interleave stores an image as height×width×channels bytes. It has 1 or 3 channels.
func Interleave(dst []byte, m *Image, channels int) {
	if channels == 1 {
		Planes(dst, m, 1)
		return
	}
	DropAlpha(dst[:3*m.Width*m.Height], m.Pix)
}

// Planes stores an image as channels×height×width bytes.
func Planes(dst []byte, m *Image, channels int) {
	n := m.Width * m.Height
	for c := range channels {
		PickChannel(dst[c*n:(c+1)*n], m.Pix, c)
	}
}

// pickChannelSlowly is PickChannel without vector instructions.
func pickChannelSlowly(dst, line []byte, channel int) {
	for x := range dst {
		dst[x] = line[4*x+channel]
	}
}

// dropAlphaSlowly is DropAlpha without vector instructions.
func dropAlphaSlowly(dst, line []byte) {
	for len(dst) >= 8 && len(line) >= 8 { // two pixels; the next ones replace the last two bytes
		v := binary.LittleEndian.Uint64(line)
		binary.LittleEndian.PutUint64(dst, v&0xffffff|v>>8&0xffffff000000)
		dst, line = dst[6:], line[8:]
	}
	for ; len(dst) > 0; dst, line = dst[3:], line[4:] {
		copy(dst[:3], line)
	}
}

package pixels

import "encoding/binary"

// Interleave writes m to dst as a height×width×channels array of bytes. channels must be 1 or 3.
func Interleave(dst []byte, m *Image, channels int) {
	if channels == 1 {
		StorePlanar(dst, m, 1)
		return
	}
	DropAlpha(dst[:3*m.Width*m.Height], m.Pix)
}

// StorePlanar writes m to dst as a channels×height×width array of bytes.
func StorePlanar(dst []byte, m *Image, channels int) {
	n := m.Width * m.Height
	for c := range channels {
		PickChannel(dst[c*n:(c+1)*n], m.Pix, c)
	}
}

// pickChannelGeneric is the portable (non-SIMD) implementation of PickChannel.
func pickChannelGeneric(dst, line []byte, channel int) {
	for x := range dst {
		dst[x] = line[4*x+channel]
	}
}

// dropAlphaGeneric is the portable (non-SIMD) implementation of DropAlpha.
func dropAlphaGeneric(dst, line []byte) {
	for len(dst) >= 8 && len(line) >= 8 { // two pixels at a time; the two extra bytes are overwritten later
		v := binary.LittleEndian.Uint64(line)
		binary.LittleEndian.PutUint64(dst, v&0xffffff|v>>8&0xffffff000000)
		dst, line = dst[6:], line[8:]
	}
	for ; len(dst) > 0; dst, line = dst[3:], line[4:] {
		copy(dst[:3], line)
	}
}

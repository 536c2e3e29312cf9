package pixels

import "encoding/binary"

// LookUp stores the entry of a table for each value of an image, as channels×height×width if planar
// is set, or else as height×width×channels. The table has 256 entries of 1, 2, 4 or 8 bytes for each channel.
func LookUp(dst []byte, m *Image, table []byte, channels int, planar bool) {
	size := len(table) / (256 * channels)
	pixelStride, channelStride := channels*size, size
	if planar {
		pixelStride, channelStride = size, m.Width*m.Height*size
	}
	for c := range channels {
		lookUpSlowly(dst[c*channelStride:], pixelStride, m.Pix, c, table[c*256*size:][:256*size])
	}
}

// lookUpSlowly is LookUp for one channel, whose values lie stride bytes apart in dst.
func lookUpSlowly(dst []byte, stride int, pix []byte, channel int, table []byte) {
	size := len(table) / 256
	for from, to := channel, 0; from < len(pix); from, to = from+4, to+stride {
		switch v := int(pix[from]); size {
		case 1:
			dst[to] = table[v]
		case 2:
			*(*[2]byte)(dst[to:]) = [2]byte(table[2*v:])
		case 4:
			*(*[4]byte)(dst[to:]) = [4]byte(table[4*v:])
		default:
			*(*[8]byte)(dst[to:]) = [8]byte(table[8*v:])
		}
	}
}

// Opaque stores an image as Pillow holds RGB: with 255 as the fourth byte of each pixel.
func Opaque(dst []byte, m *Image) {
	for i := 0; i < len(dst); i += 4 {
		binary.LittleEndian.PutUint32(dst[i:], binary.LittleEndian.Uint32(m.Pix[i:])|255<<24)
	}
}

// SpreadGray makes a pixel with three equal channels of each byte of gray.
func SpreadGray(line, gray []byte) {
	for x, v := range gray {
		binary.LittleEndian.PutUint32(line[4*x:], uint32(v)*0x01010101)
	}
}

package images

// luma returns the gray value of a color, with the weights of ITU-R BT.601 in 16 bits.
func luma(r, g, b uint32) uint32 { return (19595*r + 38470*g + 7471*b + 1<<15) >> 16 }

// inGray reads lines whose first channel is the gray value.
func inGray(read readLine) readLine {
	return func(line []byte, x, y int) []byte {
		grayPixels(line, read(line, x, y))
		return line
	}
}

// grayPixelsSlowly is grayPixels without vector instructions.
func grayPixelsSlowly(dst, src []byte) {
	for i := 0; i < len(dst); i += 4 {
		p := (*[4]byte)(src[i:])
		dst[i] = byte(luma(uint32(p[0]), uint32(p[1]), uint32(p[2])))
	}
}

// premultiplied reads lines whose colors are multiplied by alpha. divide undoes that.
func premultiplied(read readLine) readLine {
	return func(line []byte, x, y int) []byte {
		copy(line, read(line, x, y))
		for p := line; len(p) >= 4; p = p[4:] {
			if alpha := p[3]; alpha != 255 {
				p[0], p[1], p[2] = times(p[0], alpha), times(p[1], alpha), times(p[2], alpha)
			}
		}
		return line
	}
}

// times multiplies two values in which 255 stands for 1.
func times(a, b byte) byte { return byte((uint32(a)*uint32(b) + 127) / 255) }

// cmyk converts a CMYK pixel to RGB, as Pillow does. 255 means no ink.
func cmyk(pixel []byte, c, m, y, k byte) {
	pixel[0], pixel[1], pixel[2], pixel[3] = k-times(255-c, k), k-times(255-m, k), k-times(255-y, k), 255
}

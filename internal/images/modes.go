package images

// luma converts an RGB color to gray, using the ITU-R BT.601 weights in 16-bit fixed point.
func luma(r, g, b uint32) uint32 { return (19595*r + 38470*g + 7471*b + 1<<15) >> 16 }

// withGrayscale wraps read so that the first channel of each returned pixel contains the pixel's gray value.
func withGrayscale(read lineReader) lineReader {
	return func(line []byte, x, y int) []byte {
		grayPixels(line, read(line, x, y))
		return line
	}
}

// grayPixelsGeneric is the portable (non-SIMD) implementation of grayPixels.
func grayPixelsGeneric(dst, src []byte) {
	for i := 0; i < len(dst); i += 4 {
		p := (*[4]byte)(src[i:])
		dst[i] = byte(luma(uint32(p[0]), uint32(p[1]), uint32(p[2])))
	}
}

// withPremultipliedAlpha wraps read so that the color channels of each returned pixel are multiplied by its alpha.
func withPremultipliedAlpha(read lineReader) lineReader {
	return func(line []byte, x, y int) []byte {
		copy(line, read(line, x, y))
		for p := line; len(p) >= 4; p = p[4:] {
			if alpha := p[3]; alpha != 255 {
				p[0], p[1], p[2] = mul255(p[0], alpha), mul255(p[1], alpha), mul255(p[2], alpha)
			}
		}
		return line
	}
}

// mul255 returns a*b/255, rounded to the nearest integer.
func mul255(a, b byte) byte { return byte((uint32(a)*uint32(b) + 127) / 255) }

// setCMYK converts a CMYK color to RGBA as Pillow does, and stores it in pixel. The inputs are inverted: 255 means no
// ink.
func setCMYK(pixel []byte, c, m, y, k byte) {
	pixel[0], pixel[1], pixel[2], pixel[3] = k-mul255(255-c, k), k-mul255(255-m, k), k-mul255(255-y, k), 255
}

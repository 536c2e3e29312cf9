package pixels

// The operations of Pillow's ImageEnhance blend the image with a base image. A factor of 0 gives
// the base, 1 gives the image, and a larger factor extrapolates.

// Brightness blends the image with black.
func Brightness(m *Image, factor float64) { blendLevel(m.Pix, 0, blendFactor(factor)) }

// Contrast blends the image with its mean gray.
func Contrast(m *Image, factor float64) {
	if len(m.Pix) == 0 {
		return
	}
	mean := float64(sumGray(m.Pix)) / float64(m.Width*m.Height)
	blendLevel(m.Pix, byte(mean+0.5), blendFactor(factor))
}

// Saturation blends each pixel with its gray.
func Saturation(m *Image, factor float64) { blendGray(m.Pix, blendFactor(factor)) }

// Grayscale sets all three channels of each pixel to its gray.
func Grayscale(m *Image) { Saturation(m, 0) }

// Sharpness blends src with a smoothed copy. The outermost pixels don't change.
func Sharpness(dst, src *Image, factor float64) {
	dst.Reset(src.Width, src.Height)
	if src.Width < 3 || src.Height < 3 {
		copy(dst.Pix, src.Pix)
		return
	}
	stride := 4 * src.Width
	// The inner lines are one run of pixels. The loop below repairs the first and last column.
	blendSmooth(dst.Pix[stride+4:len(dst.Pix)-stride-4], src.Pix, stride, blendFactor(factor))
	for end := stride; end < len(dst.Pix); end += stride {
		copy(dst.Pix[end-4:end+4], src.Pix[end-4:])
	}
	copy(dst.Line(0), src.Line(0))
	copy(dst.Line(src.Height-1), src.Line(src.Height-1))
}

// blendFactor rounds a factor as Pillow does. The limit changes no result, since a factor of 256
// already saturates the smallest difference. It keeps the products within an int32.
func blendFactor(factor float64) float32 { return float32(min(max(factor, -256), 256)) }

// blend is Pillow's Image.blend for one value.
func blend(base, value byte, factor float32) byte {
	blended := mulAdd32(factor, float32(int(value)-int(base)), float32(base))
	return byte(min(max(int32(blended), 0), 255))
}

// gray is Pillow's conversion of a pixel to mode L.
func gray(pixel []byte) byte {
	return byte((19595*uint32(pixel[0]) + 38470*uint32(pixel[1]) + 7471*uint32(pixel[2]) + 0x8000) >> 16)
}

func sumGraySlowly(pix []byte) (sum uint64) {
	for ; len(pix) >= 4; pix = pix[4:] {
		sum += uint64(gray(pix))
	}
	return sum
}

func blendLevelSlowly(pix []byte, level byte, factor float32) {
	var t levels
	for v := range t {
		t[v] = blend(level, byte(v), factor)
	}
	mapLevelsSlowly(pix, &[3]levels{t, t, t})
}

func blendGraySlowly(pix []byte, factor float32) {
	for ; len(pix) >= 4; pix = pix[4:] {
		base := gray(pix)
		pix[0] = blend(base, pix[0], factor)
		pix[1] = blend(base, pix[1], factor)
		pix[2] = blend(base, pix[2], factor)
	}
}

// blendSmoothSlowly blends pixels with Pillow's SMOOTH filter: the mean of 3×3 pixels, in which
// the center counts 5 times. src starts one line and one pixel before dst.
//
// Pillow computes the mean in float32. Integers give the same, since a multiple of 1/13 is never
// close to a tie.
func blendSmoothSlowly(dst, src []byte, stride int, factor float32) {
	above, line, below := src, src[stride:], src[2*stride:]
	column := func(i int) int { return int(above[i]) + int(line[i]) + int(below[i]) }
	for c := range 3 {
		left, middle := column(c), column(c+4)
		for i := c; i < len(dst); i += 4 {
			right := column(i + 8)
			center := line[i+4]
			mean := uint(left+middle+right+4*int(center)+6) / 13
			dst[i] = blend(byte(mean), center, factor)
			left, middle = middle, right
		}
	}
}

package pixels

// Pillow's ImageEnhance operations blend the image with a base image. A factor of 0 yields the base image, 1 yields
// the original, and larger factors extrapolate. If rounded is true, the blended values are rounded to the nearest
// integer, as in Pillow 13.1 and later. Otherwise they are truncated.

// Brightness adjusts the brightness of m by blending it with black. A factor of 1 leaves m unchanged.
func Brightness(m *Image, factor float64, rounded bool) {
	blendLevel(m.Pix, 0, blendFactor(factor), blendBias(rounded))
}

// Contrast adjusts the contrast of m by blending it with its mean gray level. A factor of 1 leaves m unchanged.
func Contrast(m *Image, factor float64, rounded bool) {
	if len(m.Pix) == 0 {
		return
	}
	mean := float64(sumGray(m.Pix)) / float64(m.Width*m.Height)
	blendLevel(m.Pix, byte(mean+0.5), blendFactor(factor), blendBias(rounded))
}

// Saturation adjusts the saturation of m by blending each pixel with its gray value. A factor of 1 leaves m
// unchanged.
func Saturation(m *Image, factor float64, rounded bool) {
	blendGray(m.Pix, blendFactor(factor), blendBias(rounded))
}

// Grayscale converts m to grayscale in place, storing the gray value in all three channels.
func Grayscale(m *Image) { Saturation(m, 0, false) }

// Sharpness adjusts the sharpness of src by blending it with a smoothed copy, and writes the result to dst. The
// border pixels are copied unchanged.
func Sharpness(dst, src *Image, factor float64, rounded bool) {
	dst.Reset(src.Width, src.Height)
	if src.Width < 3 || src.Height < 3 {
		copy(dst.Pix, src.Pix)
		return
	}
	stride := 4 * src.Width
	// Process all interior lines as one contiguous run. The loop below restores the first and last columns.
	blendSmooth(dst.Pix[stride+4:len(dst.Pix)-stride-4], src.Pix, stride, blendFactor(factor), blendBias(rounded))
	for end := stride; end < len(dst.Pix); end += stride {
		copy(dst.Pix[end-4:end+4], src.Pix[end-4:])
	}
	copy(dst.Line(0), src.Line(0))
	copy(dst.Line(src.Height-1), src.Line(src.Height-1))
}

// blendFactor rounds factor to float32, as Pillow does, and clamps it to ±256 so that products fit in an int32.
// Clamping never changes the blended image, because a factor of 256 already saturates a difference of 1.
func blendFactor(factor float64) float32 { return float32(min(max(factor, -256), 256)) }

// blendBias returns the number to add to a blended value before it is truncated.
func blendBias(rounded bool) float32 {
	if rounded {
		return 0.5
	}
	return 0
}

// blend returns base + factor*(value-base) + bias, truncated and clamped to a byte as in Pillow's Image.blend.
func blend(base, value byte, factor, bias float32) byte {
	blended := mulAdd32(factor, float32(int(value)-int(base)), float32(base))
	return byte(min(max(int32(blended+bias), 0), 255))
}

// gray returns the gray value of an RGB pixel, as computed by Pillow's convert("L").
func gray(pixel []byte) byte {
	return byte((19595*uint32(pixel[0]) + 38470*uint32(pixel[1]) + 7471*uint32(pixel[2]) + 0x8000) >> 16)
}

func sumGrayGeneric(pix []byte) (sum uint64) {
	for ; len(pix) >= 4; pix = pix[4:] {
		sum += uint64(gray(pix))
	}
	return sum
}

func blendLevelGeneric(pix []byte, level byte, factor, bias float32) {
	var t levels
	for v := range t {
		t[v] = blend(level, byte(v), factor, bias)
	}
	mapLevelsGeneric(pix, &[3]levels{t, t, t})
}

func blendGrayGeneric(pix []byte, factor, bias float32) {
	for ; len(pix) >= 4; pix = pix[4:] {
		base := gray(pix)
		pix[0] = blend(base, pix[0], factor, bias)
		pix[1] = blend(base, pix[1], factor, bias)
		pix[2] = blend(base, pix[2], factor, bias)
	}
}

// blendSmoothGeneric blends each pixel with the output of Pillow's SMOOTH filter, a 3×3 weighted mean in which the
// center has weight 5. src must start one line and one pixel before the pixel that corresponds to dst[0].
//
// Pillow computes the mean in float32. Integer arithmetic produces the same result, because a multiple of 1/13 is
// never close to a rounding tie.
func blendSmoothGeneric(dst, src []byte, stride int, factor, bias float32) {
	above, line, below := src, src[stride:], src[2*stride:]
	column := func(i int) int { return int(above[i]) + int(line[i]) + int(below[i]) }
	for c := range 3 {
		left, middle := column(c), column(c+4)
		for i := c; i < len(dst); i += 4 {
			right := column(i + 8)
			center := line[i+4]
			mean := uint(left+middle+right+4*int(center)+6) / 13
			dst[i] = blend(byte(mean), center, factor, bias)
			left, middle = middle, right
		}
	}
}

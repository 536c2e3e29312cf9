package pixels

import "math"

// Hue converts the image to Pillow's 8-bit HSV, adds shift to H, and converts it back. The
// conversions lose precision, so a shift of 0 also changes pixels.
func Hue(m *Image, shift byte) { shiftHue(m.Pix, shift) }

func shiftHueSlowly(pix []byte, shift byte) {
	for ; len(pix) >= 4; pix = pix[4:] {
		h, s, v := toHSV(pix[0], pix[1], pix[2])
		pix[0], pix[1], pix[2] = fromHSV(h+shift, s, v)
	}
}

func toHSV(r, g, b byte) (h, s, v byte) {
	v = max(r, g, b)
	chroma := v - min(r, g, b)
	if chroma == 0 {
		return 0, 0, v
	}
	sector, ahead, behind := 4.0, r, g
	switch v {
	case r:
		sector, ahead, behind = 0, g, b
	case g:
		sector, ahead, behind = 2, b, r
	}
	distance := func(c byte) float64 { return float64(float32(v-c) / float32(chroma)) }
	turn := float64(float32(sector+distance(behind)-distance(ahead))) / 6
	if turn < 0 {
		turn++
	}
	return byte(float64(float32(turn)) * 255), byte(255 * uint(chroma) / uint(v)), v
}

func fromHSV(h, s, v byte) (r, g, b byte) {
	sector := 6 * int(h) / 255
	within := float32(float64(6*int(h)%255) / 255)
	saturation := float32(s) / 255
	dim := func(by float64) byte { return byte(math.Round(float64(v) * (1 - by))) }
	low := dim(float64(saturation))
	falling := dim(float64(float32(saturation * within)))
	rising := dim(float64(float64(saturation) * (1 - float64(within))))
	switch sector {
	case 1:
		return falling, v, low
	case 2:
		return low, v, rising
	case 3:
		return low, falling, v
	case 4:
		return rising, low, v
	case 5:
		return v, low, falling
	}
	return v, rising, low
}

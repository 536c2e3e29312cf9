package pixels

// Hue converts the image to Pillow's 8-bit HSV, adds shift to H, and converts it back. The
// conversions lose precision, so a shift of 0 also changes pixels.
func Hue(m *Image, shift byte) { shiftHue(m.Pix, shift) }

// Pillow converts with a mix of float32 and float64. For every color, exact fractions give the
// same result, with one exception: if the exact H is a whole number, rounding errors may
// leave Pillow's just below it, and truncation then loses 1. That depends only on H.

// shortHues has a bit for each whole H that Pillow truncates to H-1. testdata/color.py prints it.
var shortHues = [8]uint32{0xfffffffe, 0x00000000, 0x11000000, 0x00000111, 0x222aaaaa, 0x23232222, 0x00022222, 0x00000000}

// sectorOrders says for each sixth of the color wheel which value goes to red (the lowest byte),
// green and blue: 0 is the largest, 1 the middle and 2 the smallest. An H of 255 is a full turn.
var sectorOrders = [8]uint32{0x020100, 0x020001, 0x010002, 0x000102, 0x000201, 0x010200, 0x020100}

func shiftHueSlowly(pix []byte, shift byte) {
	for ; len(pix) >= 4; pix = pix[4:] {
		h, s, v := toHSV(int32(pix[0]), int32(pix[1]), int32(pix[2]))
		pix[0], pix[1], pix[2] = fromHSV((h+uint32(shift))%256, s, v)
	}
}

func toHSV(r, g, b int32) (h, s, v uint32) {
	largest := max(r, g, b)
	chroma := largest - min(r, g, b)
	if chroma == 0 {
		return 0, 0, uint32(largest)
	}
	angle := 4*chroma + r - g // a full turn is 6*chroma
	if g == largest {
		angle = 2*chroma + b - r
	}
	if r == largest {
		angle = g - b
	}
	if angle < 0 {
		angle += 6 * chroma
	}
	scaled, turn := uint32(255*angle), uint32(6*chroma)
	h = scaled / turn
	if h*turn == scaled {
		h -= shortHues[h/32] >> (h % 32) & 1
	}
	return h, uint32(255*chroma) / uint32(largest), uint32(largest)
}

func fromHSV(h, s, v uint32) (r, g, b byte) {
	sector := 6 * h / 255
	// The middle value equals the largest at yellow, cyan and magenta, where odd sectors start.
	offset := int32(6*h) - int32(255*(sector|1))
	distance := uint32(max(offset, -offset))
	middle := v - (v*s*distance+255*255/2)/(255*255)
	smallest := v - (v*s+255/2)/255
	values := [4]byte{byte(v), byte(middle), byte(smallest)}
	order := sectorOrders[sector]
	return values[order&3], values[order>>8&3], values[order>>16&3]
}

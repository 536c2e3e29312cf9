package pixels

// levels is a lookup table that maps each 8-bit value of a color channel to a new value.
type levels [256]byte

// Posterize keeps the given number of high bits in each channel value, and clears the rest. bits must be between 0
// and 8.
func Posterize(m *Image, bits int) { keepBits(m.Pix, byte(0xff)<<(8-bits)) }

// Solarize inverts the values that are at least threshold.
func Solarize(m *Image, threshold float64) {
	for v := range 256 {
		if float64(v) >= threshold {
			invertFrom(m.Pix, byte(v))
			return
		}
	}
}

// Point maps each channel value of m through a lookup table, like Pillow's Image.point. table contains 256 entries
// per channel.
func Point(m *Image, table []byte) {
	mapLevels(m.Pix, &[3]levels{levels(table), levels(table[256:]), levels(table[512:])})
}

// AutoContrast stretches the range of each channel to 0 through 255. If exact is true, it uses integer arithmetic,
// like Pillow 13.1 and later.
func AutoContrast(m *Image, exact bool) {
	low, high := extrema(m.Pix)
	var t [3]levels
	for c := range t {
		t[c].stretch(int(low[c]), int(high[c]), exact)
	}
	mapLevels(m.Pix, &t)
}

// Equalize flattens the histogram of each channel.
func Equalize(m *Image) {
	counts := histogram(m.Pix)
	var t [3]levels
	for c := range t {
		t[c].equalize(&counts[c], m.Width*m.Height)
	}
	mapLevels(m.Pix, &t)
}

// histogram counts how often each value occurs in each color channel. Adjacent pixels are often equal, so even and
// odd pixels use separate counters, which keeps an increment from stalling on the previous one.
func histogram(pix []byte) (counts [3][256]int) {
	var odd [3][256]int
	for ; len(pix) > 8; pix = pix[8:] {
		counts[0][pix[0]]++
		counts[1][pix[1]]++
		counts[2][pix[2]]++
		odd[0][pix[4]]++
		odd[1][pix[5]]++
		odd[2][pix[6]]++
	}
	for c := range counts {
		for i := c; i < len(pix); i += 4 {
			counts[c][pix[i]]++
		}
		for v := range 256 {
			counts[c][v] += odd[c][v]
		}
	}
	return counts
}

func (t *levels) setIdentity() {
	for v := range t {
		t[v] = byte(v)
	}
}

// stretch fills the table with a linear mapping from [low, high] to [0, 255]. Unless exact is true, it has the
// rounding errors of Pillow before version 13.1, so high may map to 254.
func (t *levels) stretch(low, high int, exact bool) {
	if high <= low {
		t.setIdentity()
		return
	}
	if exact {
		for v := low; v <= high; v++ {
			t[v] = byte((v - low) * 255 / (high - low))
		}
		return
	}
	scale := 255 / float64(high-low)
	offset := float64(float64(low) * scale) // the conversions prevent fused multiply-adds
	for v := low; v <= high; v++ {
		t[v] = byte(float64(float64(v)*scale) - offset)
	}
}

// equalize fills the table with the histogram equalization for a channel, given its histogram counts and the total
// number of pixels. Pixels with the largest value that occurs are excluded when computing the scale.
func (t *levels) equalize(counts *[256]int, total int) {
	largest := 255
	for largest > 0 && counts[largest] == 0 {
		largest--
	}
	step := (total - counts[largest]) / 255
	if step == 0 {
		t.setIdentity()
		return
	}
	below := step / 2
	for v, n := range counts {
		t[v] = byte(min(below/step, 255))
		below += n
	}
}

func mapLevelsGeneric(pix []byte, t *[3]levels) {
	for ; len(pix) >= 4; pix = pix[4:] {
		pix[0], pix[1], pix[2] = t[0][pix[0]], t[1][pix[1]], t[2][pix[2]]
	}
}

func keepBitsGeneric(pix []byte, mask byte) {
	for i := range pix {
		pix[i] &= mask
	}
}

func invertFromGeneric(pix []byte, threshold byte) {
	var t levels
	t.setIdentity()
	for v := int(threshold); v < len(t); v++ {
		t[v] = ^t[v]
	}
	mapLevelsGeneric(pix, &[3]levels{t, t, t})
}

func extremaGeneric(pix []byte) (low, high Color) {
	low = Color{255, 255, 255}
	for ; len(pix) >= 4; pix = pix[4:] {
		for c := range low {
			low[c] = min(low[c], pix[c])
			high[c] = max(high[c], pix[c])
		}
	}
	return low, high
}

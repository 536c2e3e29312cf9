//go:build !amd64 && !arm64

package pixels

func sumGray(pix []byte) uint64                         { return sumGraySlowly(pix) }
func blendLevel(pix []byte, level byte, factor float32) { blendLevelSlowly(pix, level, factor) }
func blendGray(pix []byte, factor float32)              { blendGraySlowly(pix, factor) }
func keepBits(pix []byte, mask byte)                    { keepBitsSlowly(pix, mask) }
func invertFrom(pix []byte, threshold byte)             { invertFromSlowly(pix, threshold) }
func mapLevels(pix []byte, t *[3]levels)                { mapLevelsSlowly(pix, t) }
func extrema(pix []byte) (low, high Color)              { return extremaSlowly(pix) }
func shiftHue(pix []byte, shift byte)                   { shiftHueSlowly(pix, shift) }

func blendSmooth(dst, src []byte, stride int, factor float32) {
	blendSmoothSlowly(dst, src, stride, factor)
}

func widen(dst []float32, src []byte)         { widenSlowly(dst, src) }
func convolve(dst, src []float32, taps []tap) { convolveSlowly(dst, src, taps) }
func narrow(dst []byte, src []float32)        { narrowSlowly(dst, src) }

func boxBlur(m *Image, across, down box) { boxBlurSlowly(m, across, down) }

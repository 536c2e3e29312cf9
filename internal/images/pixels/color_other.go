//go:build !amd64 && !arm64

package pixels

func sumGray(pix []byte) uint64                  { return sumGrayGeneric(pix) }
func blendGray(pix []byte, factor, bias float32) { blendGrayGeneric(pix, factor, bias) }
func keepBits(pix []byte, mask byte)             { keepBitsGeneric(pix, mask) }
func invertFrom(pix []byte, threshold byte)      { invertFromGeneric(pix, threshold) }
func mapLevels(pix []byte, t *[3]levels)         { mapLevelsGeneric(pix, t) }
func extrema(pix []byte) (low, high Color)       { return extremaGeneric(pix) }
func shiftHue(pix []byte, shift byte)            { shiftHueGeneric(pix, shift) }

func blendLevel(pix []byte, level byte, factor, bias float32) {
	blendLevelGeneric(pix, level, factor, bias)
}

func blendSmooth(dst, src []byte, stride int, factor, bias float32) {
	blendSmoothGeneric(dst, src, stride, factor, bias)
}

func widen(dst []float32, src []byte)         { widenGeneric(dst, src) }
func convolve(dst, src []float32, taps []tap) { convolveGeneric(dst, src, taps) }
func narrow(dst []byte, src []float32)        { narrowGeneric(dst, src) }

func boxBlur(m *Image, horizontal, vertical boxFilter) { boxBlurGeneric(m, horizontal, vertical) }

package pixels

import "golang.org/x/sys/cpu"

// vectorBytes returns how many of n bytes the AVX2 functions can process: n rounded down to a multiple of 32, or 0 if
// AVX2 is unavailable. Callers process the remainder with portable code.
func vectorBytes(n int) int {
	if !cpu.X86.HasAVX2 {
		return 0
	}
	return n &^ 31
}

func sumGray(pix []byte) uint64 {
	var sums [4]uint64
	n := vectorBytes(len(pix))
	if n > 0 {
		sumGrayAVX2(pix[:n], &sums)
	}
	return sums[0] + sums[1] + sums[2] + sums[3] + sumGrayGeneric(pix[n:])
}

func blendLevel(pix []byte, level byte, factor, bias float32) {
	n := vectorBytes(len(pix))
	if n > 0 {
		blendLevelAVX2(pix[:n], float32(level), factor, bias)
	}
	blendLevelGeneric(pix[n:], level, factor, bias)
}

func blendGray(pix []byte, factor, bias float32) {
	n := vectorBytes(len(pix))
	if n > 0 {
		blendGrayAVX2(pix[:n], factor, bias)
	}
	blendGrayGeneric(pix[n:], factor, bias)
}

func blendSmooth(dst, src []byte, stride int, factor, bias float32) {
	n := vectorBytes(len(dst))
	if n > 0 {
		blendSmoothAVX2(dst[:n], src[:n+2*stride+8], stride, factor, bias)
	}
	blendSmoothGeneric(dst[n:], src[n:], stride, factor, bias)
}

func shiftHue(pix []byte, shift byte) {
	n := vectorBytes(len(pix))
	if n > 0 {
		shiftHueAVX2(pix[:n], shift)
	}
	shiftHueGeneric(pix[n:], shift)
}

func keepBits(pix []byte, mask byte) {
	n := vectorBytes(len(pix))
	if n > 0 {
		keepBitsAVX2(pix[:n], mask)
	}
	keepBitsGeneric(pix[n:], mask)
}

func invertFrom(pix []byte, threshold byte) {
	n := vectorBytes(len(pix))
	if n > 0 {
		invertFromAVX2(pix[:n], threshold)
	}
	invertFromGeneric(pix[n:], threshold)
}

func mapLevels(pix []byte, t *[3]levels) {
	n := vectorBytes(len(pix)) &^ 127 // 4 vectors at once
	if n > 0 {
		changes := *t
		for c := range changes {
			for v := 16; v < 128; v++ {
				changes[c][v] ^= t[c][v-16]
				changes[c][128+v] ^= t[c][128+v-16]
			}
		}
		mapLevelsAVX2(pix[:n], &changes)
	}
	mapLevelsGeneric(pix[n:], t)
}

func extrema(pix []byte) (low, high Color) {
	n := vectorBytes(len(pix))
	if n == 0 {
		return extremaGeneric(pix)
	}
	var candidates [64 + 32]byte // 8 minima, 8 maxima, and the remaining pixels
	extremaAVX2(pix[:n], (*[64]byte)(candidates[:]))
	rest := copy(candidates[64:], pix[n:])
	return extremaGeneric(candidates[:64+rest])
}

func widen(dst []float32, src []byte) {
	n := vectorBytes(len(src))
	if n > 0 {
		widenAVX2(dst[:n], src[:n])
	}
	widenGeneric(dst[n:], src[n:])
}

// convolve applies the symmetric kernel in taps to src, and writes the result to dst. len(dst) must be a multiple of
// blurBlock.
func convolve(dst, src []float32, taps []tap) {
	if vectorBytes(len(dst)) > 0 {
		convolveAVX2(dst, src, taps)
		return
	}
	convolveGeneric(dst, src, taps)
}

func narrow(dst []byte, src []float32) {
	n := vectorBytes(len(dst))
	if n > 0 {
		narrowAVX2(dst[:n], src[:n/4*3])
	}
	narrowGeneric(dst[n:], src[n/4*3:])
}

//go:noescape
func sumGrayAVX2(pix []byte, sums *[4]uint64)

//go:noescape
func blendLevelAVX2(pix []byte, level, factor, bias float32)

//go:noescape
func blendGrayAVX2(pix []byte, factor, bias float32)

//go:noescape
func blendSmoothAVX2(dst, src []byte, stride int, factor, bias float32)

//go:noescape
func shiftHueAVX2(pix []byte, shift byte)

//go:noescape
func keepBitsAVX2(pix []byte, mask byte)

//go:noescape
func invertFromAVX2(pix []byte, threshold byte)

//go:noescape
func mapLevelsAVX2(pix []byte, changes *[3]levels)

//go:noescape
func extremaAVX2(pix []byte, bounds *[64]byte)

//go:noescape
func widenAVX2(dst []float32, src []byte)

//go:noescape
func convolveAVX2(dst, src []float32, taps []tap)

//go:noescape
func narrowAVX2(dst []byte, src []float32)

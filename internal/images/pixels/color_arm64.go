package pixels

import "github.com/shardfeed/shardfeed/internal/images/neon"

// vectorBytes returns how many of n bytes the NEON kernels can process: n rounded down to a multiple of 64, or 0 if
// NEON is disabled. Callers process the remainder with portable code.
func vectorBytes(n int) int { return 4 * neon.VectorPixels(n/4) }

func sumGray(pix []byte) (sum uint64) {
	n := vectorBytes(len(pix))
	if n > 0 {
		sum = neon.SumGray(pix[:n])
	}
	return sum + sumGrayGeneric(pix[n:])
}

func blendLevel(pix []byte, level byte, factor, bias float32) {
	if !neon.Enabled() {
		blendLevelGeneric(pix, level, factor, bias)
		return
	}
	var t levels
	for v := range t {
		t[v] = blend(level, byte(v), factor, bias)
	}
	mapLevels(pix, &[3]levels{t, t, t})
}

func blendGray(pix []byte, factor, bias float32) {
	n := vectorBytes(len(pix))
	if n > 0 {
		neon.BlendGray(pix[:n], factor, bias)
	}
	blendGrayGeneric(pix[n:], factor, bias)
}

func blendSmooth(dst, src []byte, stride int, factor, bias float32) {
	n := vectorBytes(len(dst))
	if n > 0 {
		neon.BlendSmooth(dst[:n], src[:n+2*stride+8], stride, factor, bias)
	}
	blendSmoothGeneric(dst[n:], src[n:], stride, factor, bias)
}

func shiftHue(pix []byte, shift byte) {
	n := vectorBytes(len(pix))
	if n > 0 {
		neon.ShiftHue(pix[:n], shift, &shortHues, &sectorOrders)
	}
	shiftHueGeneric(pix[n:], shift)
}

func mapLevels(pix []byte, t *[3]levels) {
	n := vectorBytes(len(pix))
	if n > 0 {
		neon.MapLevels(pix[:n], (*[256]byte)(&t[0]), (*[256]byte)(&t[1]), (*[256]byte)(&t[2]))
	}
	mapLevelsGeneric(pix[n:], t)
}

func widen(dst []float32, src []byte) {
	n := vectorBytes(len(src))
	if n > 0 {
		neon.Widen(dst[:n], src[:n])
	}
	widenGeneric(dst[n:], src[n:])
}

// convolve applies the symmetric kernel in taps to src, and writes the result to dst. len(dst) must be a multiple of
// blurBlock.
func convolve(dst, src []float32, taps []tap) {
	if !neon.Enabled() || len(dst) == 0 {
		convolveGeneric(dst, src, taps)
		return
	}
	clear(dst)
	for _, t := range taps {
		neon.AddTap(dst, src[t.before:][:len(dst)], src[t.after:][:len(dst)], t.weight)
	}
}

func narrow(dst []byte, src []float32) {
	n := vectorBytes(len(dst))
	if n > 0 {
		neon.Narrow(dst[:n], src[:n/4*3])
	}
	narrowGeneric(dst[n:], src[n/4*3:])
}

// The following functions account for little of the augmentation time, so they have no NEON kernels.

func keepBits(pix []byte, mask byte)        { keepBitsGeneric(pix, mask) }
func invertFrom(pix []byte, threshold byte) { invertFromGeneric(pix, threshold) }
func extrema(pix []byte) (low, high Color)  { return extremaGeneric(pix) }

package images

import "golang.org/x/sys/cpu"

// grayPixels converts the RGBA pixels in src to grayscale, and stores each gray value in the first channel of the
// corresponding pixel in dst.
func grayPixels(dst, src []byte) {
	done := 0
	if cpu.X86.HasAVX2 && len(dst) >= 32 {
		done = len(dst) &^ 31
		grayPixelsAVX2(dst[:done], src[:done])
	}
	grayPixelsGeneric(dst[done:], src[done:])
}

// grayPixelsAVX2 is the AVX2 implementation of grayPixels. The number of pixels must be a positive multiple of 8.
//
//go:noescape
func grayPixelsAVX2(dst, src []byte)

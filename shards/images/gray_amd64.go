package images

import "golang.org/x/sys/cpu"

// grayPixels sets the first channel of each pixel in dst to the gray value of that in src.
func grayPixels(dst, src []byte) {
	done := 0
	if cpu.X86.HasAVX2 && len(dst) >= 32 {
		done = len(dst) &^ 31
		grayPixelsAVX2(dst[:done], src[:done])
	}
	grayPixelsSlowly(dst[done:], src[done:])
}

// grayPixelsAVX2 is grayPixels for a positive multiple of 8 pixels.
//
//go:noescape
func grayPixelsAVX2(dst, src []byte)

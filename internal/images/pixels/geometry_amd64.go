package pixels

import (
	"math"

	"golang.org/x/sys/cpu"
)

// reverse reverses the order of the pixels in a line.
func reverse(line []byte) {
	n := len(line) / 2 &^ 31
	if n > 0 && cpu.X86.HasAVX2 {
		swapReversedAVX2(line[:n], line[len(line)-n:])
		line = line[n : len(line)-n]
	}
	reverseGeneric(line)
}

// canGather reports whether AVX2 is available, and m is non-empty and small enough for 32-bit pixel indices.
func canGather(m *Image) bool {
	return cpu.X86.HasAVX2 && len(m.Pix) > 0 && len(m.Pix)/4 <= math.MaxInt32
}

// sampleNearest fills line with the pixels of src nearest to the positions described by w, using fill for positions
// outside src. It may overwrite up to 7 pixels past the end of line.
func sampleNearest(line []byte, src *Image, w walk, fill Color) {
	if !canGather(src) {
		sampleNearestGeneric(line, src, w, fill)
		return
	}
	sampleAVX2(line, src.Pix, int32(src.Width), int32(src.Height), &w, fill.pack())
}

// interpolate computes one output line of the affine transform p, sampling src with the bilinear or bicubic filter f.
// It uses fill for positions outside src. It may overwrite up to 3 pixels past the end of line.
func interpolate(line []byte, src *Image, p *path, f Filter, fill Color) {
	switch {
	case !canGather(src):
		interpolateGeneric(line, src, p, f, fill)
	case f == Bilinear:
		bilinearAVX2(line, src.Pix, int32(src.Width), int32(src.Height), p, fill.pack())
	default:
		bicubicAVX2(line, src.Pix, int32(src.Width), int32(src.Height), p, fill.pack())
	}
}

//go:noescape
func swapReversedAVX2(left, right []byte)

//go:noescape
func sampleAVX2(line, pix []byte, width, height int32, w *walk, fill uint32)

//go:noescape
func bilinearAVX2(line, pix []byte, width, height int32, p *path, fill uint32)

//go:noescape
func bicubicAVX2(line, pix []byte, width, height int32, p *path, fill uint32)

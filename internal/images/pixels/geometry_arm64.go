package pixels

import (
	"math"

	"github.com/shardfeed/shardfeed/internal/images/neon"
)

// reverse reverses the order of the pixels in a line.
func reverse(line []byte) {
	n := vectorBytes(len(line) / 2)
	if n > 0 {
		neon.SwapReversed(line[:n], line[len(line)-n:])
	}
	reverseGeneric(line[n : len(line)-n])
}

// sampleNearest fills line with the pixels of src nearest to the positions described by w. It always uses the
// portable code, because NEON has no gather instruction.
func sampleNearest(line []byte, src *Image, w walk, fill Color) {
	sampleNearestGeneric(line, src, w, fill)
}

// interpolate computes one output line of the affine transform p, sampling src with the bilinear or bicubic filter f.
// It uses fill for positions outside src.
func interpolate(line []byte, src *Image, p *path, f Filter, fill Color) {
	hasKernel := f == Bicubic && neon.Enabled()
	isSupportedSize := len(line) > 0 && max(src.Width, src.Height) < math.MaxInt32
	if !hasKernel || !isSupportedSize {
		interpolateGeneric(line, src, p, f, fill)
		return
	}
	pix := src.Pix[:4*src.Width*src.Height]
	neon.Bicubic(line, pix, int32(src.Width), int32(src.Height), (*[6]float64)(p), fill.pack())
}

package pixels

import (
	"math"

	"github.com/shardfeed/shardfeed/shards/images/internal/neon"
)

// reverse reverses the order of the pixels in a line.
func reverse(line []byte) {
	n := wholeBlocks(len(line) / 2)
	if n > 0 {
		neon.SwapReversed(line[:n], line[len(line)-n:])
	}
	reverseSlowly(line[n : len(line)-n])
}

// sample has no NEON kernel, since NEON can't gather.
func sample(line []byte, src *Image, w walk, fill Color) { sampleSlowly(line, src, w, fill) }

// interpolate sets a line to the colors along a path.
func interpolate(line []byte, src *Image, p *path, f Filter, fill Color) {
	if f != Bicubic || !neon.Enabled() || len(line) == 0 || max(src.Width, src.Height) >= math.MaxInt32 {
		interpolateSlowly(line, src, p, f, fill)
		return
	}
	pix := src.Pix[:4*src.Width*src.Height]
	neon.Bicubic(line, pix, int32(src.Width), int32(src.Height), (*[6]float64)(p), fill.packed())
}

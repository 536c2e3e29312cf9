package pixels

import "github.com/shardfeed/shardfeed/internal/images/neon"

func hasSIMD() bool { return neon.Enabled() }

// convolve applies the box filter to src using NEON, and writes the result to dst. Neighboring values are step bytes
// apart. len(dst) must be a positive multiple of 32, and src must already be padded on both sides.
func (b boxFilter) convolve(dst, src []byte, step int) {
	neon.BoxPass(dst, src, step, b.radius, b.inner, b.outer)
}

package images

import (
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
	"github.com/shardfeed/shardfeed/internal/value"
)

// BenchmarkKernel measures each resize and normalization kernel on 224×32 output pixels from a 375×375 source. The
// workload is small enough to count instructions in an emulator.
func BenchmarkKernel(b *testing.B) {
	const from, width, height = 375, 224, 32
	src := kerneltest.HighContrastPixels(rand.New(rand.NewPCG(1, 2)), width*height)
	dst := make([]byte, 4*width)
	run := func(name string, line func(y int)) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				for y := range height {
					line(y)
				}
			}
		})
	}
	for name, filter := range map[string]pixels.Filter{"bilinear": pixels.Bilinear, "bicubic": pixels.Bicubic} {
		k := kernel{filter: filter, size: from, scaledSize: width, count: width}
		k.setInterval(0, from)
		var across, down axis
		across.setExact(&k, false, false)
		across.prepareHorizontal()
		down.setExact(&k, false, false)
		down.prepareVertical()
		run("scaleLine_"+name, func(int) { scaleLine(dst, src[:4*(from+across.n)], &across) })
		run("sumLines_"+name, func(y int) { sumLines(dst, src[:len(dst)*down.numWeights(y)], &down, y) })
	}
	var n norm
	for i := range normPeriod {
		n.factor[i] = 1.0 / 255
	}
	for _, typ := range pixelTypes {
		if value.IsFloat(typ) {
			run("normalize_"+typ.String(), func(int) { normalize(dst, src[:width], &n, typ) })
		}
	}
}

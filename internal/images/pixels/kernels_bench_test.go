package pixels

import (
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
)

// BenchmarkKernel measures each kernel on a 224×32 image, which is small enough to count the executed instructions in
// an emulator.
func BenchmarkKernel(b *testing.B) {
	const width, height = 224, 32
	const n = width * height
	var src, dst Image
	src.Reset(width, height)
	copy(src.Pix, kerneltest.HighContrastPixels(rand.New(rand.NewPCG(1, 2)), n))
	dst.Reset(width, height)
	norms := []Norm{{Std: [3]float32{1, 1, 1}}}
	floats, sums := make([]float32, 3*n+6), make([]float32, 3*n)
	taps := []tap{{3, 3, 0.25}, {0, 6, 0.25}}
	var tables [3]levels
	table := floatTable(1, false, imageNet)
	for _, c := range []struct {
		name string
		call func()
	}{
		{"PickChannel", func() { PickChannel(dst.Pix[:n], src.Pix, 1) }},
		{"DropAlpha", func() { DropAlpha(dst.Pix[:3*n], src.Pix) }},
		{"Opaque", func() { StoreOpaque(dst.Pix, &src) }},
		{"SpreadGray", func() { SpreadGray(dst.Pix, src.Pix[:n]) }},
		{"storeFloats", func() { storeFloats(dst.Pix, src.Pix, 1, false, norms) }},
		{"lookUpPlane", func() { LookUp(dst.Pix, &src, table, 1, true) }},
		{"reverse", func() { Mirror(&src) }},
		{"BoxBlur", func() { BoxBlur(&src, 1.5, 1.5) }},
		{"shiftHue", func() { shiftHue(src.Pix, 17) }},
		{"sumGray", func() { sumGray(src.Pix) }},
		{"blendGray", func() { blendGray(src.Pix, 1.1, 0.5) }},
		{"blendLevel", func() { blendLevel(src.Pix, 100, 1.1, 0.5) }},
		{"blendSmooth", func() { Sharpness(&dst, &src, 1.1, true) }},
		{"mapLevels", func() { mapLevels(dst.Pix, &tables) }},
		{"bicubic", func() { Affine(&dst, &src, [6]float64{0.9, 0.01, 1, 0.01, 0.9, 0}, Bicubic, Color{}) }},
		{"widen", func() { widen(sums, src.Pix[:3*n]) }},
		{"convolve", func() { convolve(sums, floats, taps) }},
		{"narrow", func() { narrow(dst.Pix, floats) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				c.call()
			}
		})
	}
}

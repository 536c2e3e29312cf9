package pixels

import (
	"math"
	"math/rand/v2"
	"testing"
)

// syntheticPhoto returns a square image of gradients with a little noise. As in a real photo, neighboring pixels are
// often equal, which makes computing a histogram slower.
func syntheticPhoto(side int) *Image {
	r := rand.New(rand.NewPCG(1, 2))
	m := new(Image)
	m.Reset(side, side)
	for i := range m.Pix {
		x, y, c := float64(i/4%side), float64(i/4/side), float64(i%4)
		m.Pix[i] = byte(120 + 100*math.Sin(x/50+c)*math.Cos(y/30-c) + 8*r.Float64())
	}
	return m
}

// colorCalls lists a call with typical arguments for each color operation. dst must start as a copy of src.
var colorCalls = []struct {
	name string
	call func(dst, src *Image)
}{
	{"Brightness", func(dst, _ *Image) { Brightness(dst, 1.2, true) }},
	{"Contrast", func(dst, _ *Image) { Contrast(dst, 1.2, true) }},
	{"Saturation", func(dst, _ *Image) { Saturation(dst, 1.2, true) }},
	{"Hue", func(dst, _ *Image) { Hue(dst, 17) }},
	{"Grayscale", func(dst, _ *Image) { Grayscale(dst) }},
	{"Posterize", func(dst, _ *Image) { Posterize(dst, 4) }},
	{"Solarize", func(dst, _ *Image) { Solarize(dst, 128) }},
	{"AutoContrast", func(dst, _ *Image) { AutoContrast(dst, true) }},
	{"Equalize", func(dst, _ *Image) { Equalize(dst) }},
	{"Sharpness", func(dst, src *Image) { Sharpness(dst, src, 1.2, true) }},
	{"Blur9", func(dst, src *Image) { Blur(dst, src, 9, 9, 2, 2) }},
	{"Blur23Sigma1", func(dst, src *Image) { Blur(dst, src, 23, 23, 1, 1) }},
	{"Blur23Sigma2", func(dst, src *Image) { Blur(dst, src, 23, 23, 2, 2) }},
}

// BenchmarkColor measures each color operation on a 224×224 image. The times include copying the image.
func BenchmarkColor(b *testing.B) {
	src, dst := syntheticPhoto(224), syntheticPhoto(224)
	for _, op := range colorCalls {
		b.Run(op.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				copy(dst.Pix, src.Pix)
				op.call(dst, src)
			}
		})
	}
}

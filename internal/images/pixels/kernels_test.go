package pixels

import (
	"encoding/binary"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// compareKernel compares a SIMD kernel with its portable implementation on inputs of 0 to 139 pixels. newCall must
// return a function that runs the kernel on pix with random arguments.
func compareKernel(t *testing.T, name string, newCall func(m *kerneltest.Memory, r *rand.Rand, pix []byte) kerneltest.Call) {
	t.Run(name, func(t *testing.T) {
		m := kerneltest.NewMemory(t)
		r := rand.New(rand.NewPCG(1, 2))
		for n := range 140 {
			m.Compare(newCall(m, r, kerneltest.HighContrastPixels(r, n)), "%d pixels", n)
		}
		m.RequireKernel(newCall(m, r, kerneltest.HighContrastPixels(r, 128)), name)
	})
}

func TestStoreKernels(t *testing.T) {
	// Each store function writes size bytes per pixel. choice is a random number that selects its arguments.
	for _, c := range []struct {
		name  string
		size  int
		store func(dst, pix []byte, choice int)
	}{
		{"PickChannel", 1, func(dst, pix []byte, choice int) { PickChannel(dst, pix, choice%4) }},
		{"DropAlpha", 3, func(dst, pix []byte, _ int) { DropAlpha(dst, pix) }},
		{"Opaque", 4, func(dst, pix []byte, _ int) { StoreOpaque(dst, &Image{Pix: pix}) }},
		{"SpreadGray", 16, func(dst, gray []byte, _ int) { SpreadGray(dst, gray) }},
		{"storeFloats", 4, func(dst, pix []byte, choice int) {
			norms := []Norm{{Mean: [3]float32{0.485, 0.456, 0.406}, Std: [3]float32{0.229, 0.224, 0.225}}}
			storeFloats(dst, pix, choice%3, choice&1 == 0, norms[:choice>>1&1])
		}},
	} {
		compareKernel(t, c.name, func(m *kerneltest.Memory, r *rand.Rand, pix []byte) kerneltest.Call {
			choice := r.Int()
			return func() []byte {
				dst := kerneltest.Place(m, make([]byte, len(pix)/4*c.size))
				c.store(dst, kerneltest.Place(m, pix), choice)
				return dst
			}
		})
	}
}

// stripAlpha returns a copy of pix without the fourth byte of each pixel, which kernels may set to any value.
func stripAlpha(pix []byte) []byte {
	colors := make([]byte, len(pix)/4*3)
	dropAlphaGeneric(colors, pix)
	return colors
}

// randomFactor returns a random blend factor. It often picks a multiple of 0.1, because the blended values are then
// close to integers, which exposes rounding differences.
func randomFactor(r *rand.Rand) float32 {
	return []float32{0, 256, -256, 3 * r.Float32(), float32(r.IntN(40)-10) / 10, float32(r.IntN(20)) / 10}[r.IntN(6)]
}

func TestInPlaceKernels(t *testing.T) {
	// Each entry picks random arguments, and returns a function that modifies pixels in place.
	for name, operation := range map[string]func(r *rand.Rand) func(pix []byte){
		"reverse": func(*rand.Rand) func([]byte) { return reverse },
		"blendLevel": func(r *rand.Rand) func([]byte) {
			level, factor, bias := byte(r.Int()), randomFactor(r), blendBias(r.IntN(2) == 0)
			return func(pix []byte) { blendLevel(pix, level, factor, bias) }
		},
		"blendGray": func(r *rand.Rand) func([]byte) {
			factor, bias := randomFactor(r), blendBias(r.IntN(2) == 0)
			return func(pix []byte) { blendGray(pix, factor, bias) }
		},
		"shiftHue": func(r *rand.Rand) func([]byte) {
			shift := byte(r.Int())
			return func(pix []byte) { shiftHue(pix, shift) }
		},
		"mapLevels": func(r *rand.Rand) func([]byte) {
			var tables [3]levels
			for i := range 3 * 256 {
				tables[i/256][i%256] = byte(r.Int())
			}
			return func(pix []byte) { mapLevels(pix, &tables) }
		},
	} {
		compareKernel(t, name, func(m *kerneltest.Memory, r *rand.Rand, pix []byte) kerneltest.Call {
			change := operation(r)
			return func() []byte {
				placed := kerneltest.Place(m, pix)
				change(placed)
				return stripAlpha(placed)
			}
		})
	}
}

func TestSumGrayKernel(t *testing.T) {
	compareKernel(t, "sumGray", func(m *kerneltest.Memory, _ *rand.Rand, pix []byte) kerneltest.Call {
		return func() []byte { return binary.LittleEndian.AppendUint64(nil, sumGray(kerneltest.Place(m, pix))) }
	})
}

func TestBlendSmoothKernel(t *testing.T) {
	compareKernel(t, "blendSmooth", func(m *kerneltest.Memory, r *rand.Rand, pix []byte) kerneltest.Call {
		width, factor, bias := 3+r.IntN(20), randomFactor(r), blendBias(r.IntN(2) == 0)
		src := kerneltest.HighContrastPixels(r, len(pix)/4+2*width+2)
		return func() []byte {
			dst := kerneltest.Place(m, pix)
			blendSmooth(dst, kerneltest.Place(m, src), 4*width, factor, bias)
			return stripAlpha(dst)
		}
	})
}

// TestBicubicKernel compares the SIMD and portable implementations of bicubic interpolation. It samples along lines
// that cross the borders of small images, often exactly at the edge or center of a pixel.
func TestBicubicKernel(t *testing.T) {
	spare := 0
	if runtime.GOARCH == "amd64" { // AVX2 writes whole vectors
		spare = 12
	}
	compareKernel(t, "interpolate", func(m *kerneltest.Memory, r *rand.Rand, pix []byte) kerneltest.Call {
		if len(pix) == 0 { // interpolate is never called with an empty line
			pix = kerneltest.HighContrastPixels(r, 1)
		}
		width, height := 1+r.IntN(9), 1+r.IntN(9)
		src := kerneltest.HighContrastPixels(r, width*height)
		step := func() float64 { return float64(r.IntN(25)-12) / 60 }
		p := path{step(), step(), float64(r.IntN(width)), step(), step(), float64(r.IntN(height))}
		return func() []byte {
			line := kerneltest.Place(m, slices.Concat(pix, make([]byte, spare)))[:len(pix)]
			interpolate(line, &Image{kerneltest.Place(m, src), width, height}, &p, Bicubic, Color{1, 2, 3})
			return stripAlpha(line)
		}
	})
}

func float32sToBytes(values []float32) []byte {
	data, _ := binary.Append(nil, binary.NativeEndian, values)
	return data
}

func TestBlurKernels(t *testing.T) {
	compareKernel(t, "widen", func(m *kerneltest.Memory, _ *rand.Rand, pix []byte) kerneltest.Call {
		values := pix[:len(pix)/4]
		return func() []byte {
			dst := kerneltest.Place(m, make([]float32, len(values)))
			widen(dst, kerneltest.Place(m, values))
			return float32sToBytes(dst)
		}
	})
	compareKernel(t, "narrow", func(m *kerneltest.Memory, r *rand.Rand, pix []byte) kerneltest.Call {
		src := make([]float32, len(pix)/4*3)
		for i := range src {
			src[i] = float32(r.IntN(4*255+2)) / 4 // multiples of 1/4 include rounding ties
		}
		return func() []byte {
			dst := kerneltest.Place(m, pix)
			narrow(dst, kerneltest.Place(m, src))
			return stripAlpha(dst)
		}
	})
}

func TestConvolveKernel(t *testing.T) {
	m := kerneltest.NewMemory(t)
	r := rand.New(rand.NewPCG(1, 2))
	for radius := range 24 {
		n := blurBlock * (1 + radius%3)
		src := make([]float32, n+2*radius)
		for i := range src {
			src[i] = 255 * r.Float32()
		}
		var taps []tap
		for i := range radius + 1 {
			taps = append(taps, tap{radius - i, radius + i, r.Float32()})
		}
		m.Compare(func() []byte {
			dst := kerneltest.Place(m, src[:n])
			convolve(dst, kerneltest.Place(m, src), taps)
			return float32sToBytes(dst)
		}, "%d values with %v", n, taps)
		m.RequireKernel(func() []byte {
			convolve(make([]float32, n), kerneltest.Place(m, src), taps)
			return nil
		}, "convolve")
	}
}

// TestBlendSmoothKernelWithAllSums checks blendSmooth for every possible weighted sum of a 3×3 neighborhood, because
// the SIMD kernels replace the division by 13 with a multiplication.
func TestBlendSmoothKernelWithAllSums(t *testing.T) {
	const count, stride = 16, 4 * (16 + 2)
	m := kerneltest.NewMemory(t)
	for sum := range 13*255 + 1 {
		// Distribute the sum over the 3×3 neighborhood of the first pixel. The center has a weight of 5.
		src := make([]byte, 3*stride)
		center := min(sum/5, 255)
		src[stride+4] = byte(center)
		rest := sum - 5*center
		for _, i := range []int{0, 4, 8, stride, stride + 8, 2 * stride, 2*stride + 4, 2*stride + 8} {
			src[i] = byte(min(rest, 255))
			rest -= int(src[i])
		}
		m.Compare(func() []byte {
			dst := kerneltest.Place(m, make([]byte, 4*count))
			blendSmooth(dst, kerneltest.Place(m, src), stride, 0, 0)
			return stripAlpha(dst)
		}, "a sum of %d", sum)
	}
}

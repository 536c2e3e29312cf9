package pixels

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
)

// colorOps maps the name of each color operation to a wrapper with a common signature. dst must start as a copy of
// src.
var colorOps = map[string]func(dst, src *Image, argument float64){
	"Brightness":   func(dst, _ *Image, factor float64) { Brightness(dst, factor, false) },
	"Contrast":     func(dst, _ *Image, factor float64) { Contrast(dst, factor, false) },
	"Saturation":   func(dst, _ *Image, factor float64) { Saturation(dst, factor, false) },
	"Sharpness":    func(dst, src *Image, factor float64) { Sharpness(dst, src, factor, false) },
	"Hue":          func(dst, _ *Image, shift float64) { Hue(dst, byte(shift)) },
	"Posterize":    func(dst, _ *Image, bits float64) { Posterize(dst, int(bits)) },
	"Solarize":     func(dst, _ *Image, threshold float64) { Solarize(dst, threshold) },
	"AutoContrast": func(dst, _ *Image, _ float64) { AutoContrast(dst, false) },
	"Equalize":     func(dst, _ *Image, _ float64) { Equalize(dst) },
	"Grayscale":    func(dst, _ *Image, _ float64) { Grayscale(dst) },

	// The operations whose results changed in Pillow 13.1.
	"RoundedBrightness":   func(dst, _ *Image, factor float64) { Brightness(dst, factor, true) },
	"RoundedContrast":     func(dst, _ *Image, factor float64) { Contrast(dst, factor, true) },
	"RoundedSaturation":   func(dst, _ *Image, factor float64) { Saturation(dst, factor, true) },
	"RoundedSharpness":    func(dst, src *Image, factor float64) { Sharpness(dst, src, factor, true) },
	"RoundedAutoContrast": func(dst, _ *Image, _ float64) { AutoContrast(dst, true) },
}

// noiseImage returns an image of deterministic noise with values in [low, low+count). It matches the function noise
// in testdata/color.py.
func noiseImage(width, height int, low, count uint32, isGray bool) *Image {
	m := new(Image)
	m.Reset(width, height)
	for i := range m.Pix {
		channel := i % 4
		if isGray {
			channel = 0
		}
		v := uint32(i/4*3+channel+1) * 2654435761
		v = (v ^ v>>15) * 2246822519 >> 16
		m.Pix[i] = byte(low + v%count)
	}
	for i := 3; i < len(m.Pix); i += 4 {
		m.Pix[i] = byte(i * 37) // the fourth byte of a pixel must not affect the result
	}
	return m
}

// rgbBytes returns the pixels of m as packed RGB, dropping the fourth byte of each pixel.
func rgbBytes(m *Image) []byte {
	colors := make([]byte, 3*m.Width*m.Height)
	Interleave(colors, m, 3)
	return colors
}

// applyColorOp applies op to a copy of src, and returns the result as packed RGB.
func applyColorOp(op func(dst, src *Image, argument float64), src *Image, argument float64) []byte {
	var dst Image
	dst.Reset(src.Width, src.Height)
	copy(dst.Pix, src.Pix)
	op(&dst, src, argument)
	return rgbBytes(&dst)
}

// runWithAndWithoutSIMD runs test as two subtests: one with the default implementation for this CPU, and one with the
// portable implementation.
func runWithAndWithoutSIMD(t *testing.T, test func(t *testing.T)) {
	t.Run("default", test)
	kerneltest.WithoutSIMD(func() { t.Run("portable", test) })
}

func TestColorOpsMatchPillow(t *testing.T) {
	golden, err := os.ReadFile("testdata/" + kerneltest.GoldenName("color.txt"))
	if err != nil {
		t.Fatal(err)
	}
	var images []*Image
	for _, size := range [][2]int{{1, 1}, {2, 2}, {1, 9}, {9, 1}, {3, 3}, {3, 40}, {17, 16}, {61, 47}} {
		for _, values := range [][2]uint32{{0, 256}, {0, 1}, {255, 1}, {100, 3}, {31, 148}} {
			images = append(images, noiseImage(size[0], size[1], values[0], values[1], false))
			images = append(images, noiseImage(size[0], size[1], values[0], values[1], true))
		}
	}
	runWithAndWithoutSIMD(t, func(t *testing.T) {
		tested := map[string]bool{}
		for line := range strings.Lines(string(golden)) {
			var name string
			var argument float64
			var got, want uint32
			if _, err := fmt.Sscan(line, &name, &argument, &want); err != nil {
				t.Fatal(err)
			}
			for _, m := range images {
				got = crc32.Update(got, crc32.IEEETable, applyColorOp(colorOps[name], m, argument))
			}
			if got != want {
				t.Errorf("%s(%v) has checksum %d, want %d", name, argument, got, want)
			}
			tested[name] = true
		}
		if len(tested) != len(colorOps) {
			t.Errorf("color.txt covers only %v", tested)
		}
	})
}

func TestHueMatchesPillowForAllColors(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes long with the race detector")
	}
	const want = 2541976220 // printed by testdata/color.py
	runWithAndWithoutSIMD(t, func(t *testing.T) {
		var m Image
		m.Reset(256, 256)
		var got uint32
		for blue := range 256 {
			for i := range 256 * 256 {
				*(*[4]byte)(m.Pix[4*i:]) = [4]byte{byte(i), byte(i >> 8), byte(blue), byte(i * 37)}
			}
			Hue(&m, 17)
			got = crc32.Update(got, crc32.IEEETable, rgbBytes(&m))
		}
		if got != want {
			t.Errorf("checksum %d, want %d", got, uint32(want))
		}
	})
}

// TestHueMatchesGenericForAllShifts checks that the SIMD and portable implementations of Hue agree for every HSV
// value that can occur.
func TestHueMatchesGenericForAllShifts(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes long with the race detector")
	}
	var m Image
	m.Reset(256, 256)
	for i := range 256 * 256 {
		*(*[4]byte)(m.Pix[4*i:]) = [4]byte{byte(i), byte(i >> 8), byte(i >> 8)}
	}
	for shift := range 256 {
		checkSIMDMatchesGeneric(t, "Hue", colorOps["Hue"], &m, float64(shift))
	}
}

func TestColorOpsMatchWithAndWithoutSIMD(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for width := 1; width < 100; width++ {
		low := r.Uint32N(256)
		m := noiseImage(width, 1+r.IntN(20), low, 1+r.Uint32N(256-low), false)
		factor := 3 * r.Float64()
		arguments := map[string]float64{
			"Brightness": factor, "Contrast": factor, "Saturation": factor, "Sharpness": factor,
			"Hue": float64(r.IntN(256)), "Posterize": float64(r.IntN(9)), "Solarize": 256 * r.Float64(),
		}
		for name, op := range colorOps {
			checkSIMDMatchesGeneric(t, name, op, m, arguments[name])
		}
		kernelWidth, kernelHeight := 2*r.IntN(m.Width)+1, 2*r.IntN(m.Height)+1
		blur := func(dst, src *Image, sigma float64) { Blur(dst, src, kernelWidth, kernelHeight, sigma, 2*sigma) }
		checkSIMDMatchesGeneric(t, "Blur", blur, m, 0.1+factor)
	}
}

func checkSIMDMatchesGeneric(t *testing.T, name string, op func(dst, src *Image, argument float64), m *Image, argument float64) {
	t.Helper()
	got := applyColorOp(op, m, argument)
	kerneltest.WithoutSIMD(func() {
		if !bytes.Equal(got, applyColorOp(op, m, argument)) {
			t.Fatalf("%s(%v) of %v pixels differs from the portable code", name, argument, m.Size())
		}
	})
}

func TestColorOpsDoNotAllocate(t *testing.T) {
	src, dst := syntheticPhoto(33), syntheticPhoto(33)
	for _, op := range colorCalls {
		least := math.Inf(1)
		for range 20 { // under the race detector, sync.Pool drops items at random
			least = min(least, testing.AllocsPerRun(1, func() { op.call(dst, src) }))
		}
		if least > 0 {
			t.Errorf("%s allocates %v times", op.name, least)
		}
	}
}

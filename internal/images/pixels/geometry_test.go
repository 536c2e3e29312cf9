package pixels

import (
	"bytes"
	"encoding/json"
	"hash/crc32"
	"image"
	"math"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
)

// patternImage returns the same test image as testdata/geometry.py. Its green channel has only four levels, so
// interpolated values are often within rounding error of an integer.
func patternImage(width, height int) *Image {
	m := new(Image)
	m.Reset(width, height)
	for i := range 3 * width * height {
		v := uint32(i) * 2654435761
		v = (v ^ v>>15) * 2246822519
		m.Pix[i/3*4+i%3] = byte(v>>24) & Color{255, 3, 240}[i%3]
	}
	return m
}

func toInterleavedRGB(m *Image) []byte {
	rgb := make([]byte, 3*m.Width*m.Height)
	Interleave(rgb, m, 3)
	return rgb
}

func TestGeometricOpsMatchPillow(t *testing.T) {
	file, err := os.ReadFile("testdata/" + kerneltest.GoldenName("geometry.json"))
	if err != nil {
		t.Fatal(err)
	}
	var cases []struct {
		Op                  string
		Kind, Width, Height int
		Args                []float64
		CRC                 uint32
	}
	if err := json.Unmarshal(file, &cases); err != nil || len(cases) == 0 {
		t.Fatalf("%d cases: %v", len(cases), err)
	}
	fill := Color{9, 120, 250}
	got := new(Image)
	for _, c := range cases {
		src := patternImage(c.Width, c.Height)
		switch a := c.Args; c.Op {
		case "affine":
			Affine(got, src, [6]float64(a), Filter(c.Kind), fill)
		case "rotate":
			Rotate(got, src, a[0], Filter(c.Kind), fill)
		case "pad":
			Pad(got, src, int(a[0]), int(a[1]), int(a[2]), int(a[3]), Padding(c.Kind), fill)
		case "crop":
			Crop(got, src, image.Rect(int(a[0]), int(a[1]), int(a[2]), int(a[3])))
		case "flip":
			got = src
			[]func(*Image){Mirror, FlipVertically}[c.Kind](got)
		}
		if crc32.ChecksumIEEE(toInterleavedRGB(got)) != c.CRC {
			t.Errorf("wrong pixels for %+v", c)
		}
	}
}

// TestRotateMatchesPillowRounding compares Rotate with a checksum from Pillow, at an angle where a difference in the
// last bit of the sine or cosine would change a pixel.
func TestRotateMatchesPillowRounding(t *testing.T) {
	var got Image
	Rotate(&got, patternImage(11, 11), 74.1652350594344, Bilinear, Color{9, 120, 250})
	if crc32.ChecksumIEEE(toInterleavedRGB(&got)) != 2331730771 {
		t.Errorf("wrong pixels: %v", got.Pix)
	}
}

// TestGeometricOpsMatchGeneric checks that the SIMD and pure Go implementations of interpolation, nearest-neighbor
// sampling and mirroring produce the same pixels.
func TestGeometricOpsMatchGeneric(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	number := func(most float64) float64 {
		if r.IntN(100) == 0 {
			return []float64{math.NaN(), math.Inf(1), -1e300, 1 << 32}[r.IntN(4)]
		}
		return math.Round((2*r.Float64()-1)*most*60) / 60 // multiples of 1/60 cause many rounding ties
	}
	fill := Color{1, 2, 3}
	var got, want Image
	for range 3000 {
		src := patternImage(1+r.IntN(30), 1+r.IntN(30))
		got.Reset(1+r.IntN(50), 1)
		want.Reset(got.Width, 1)
		same := func(what ...any) {
			t.Helper()
			if !bytes.Equal(toInterleavedRGB(&got), toInterleavedRGB(&want)) {
				t.Fatalf("%v in %v: got %v, want %v", what, src.Size(), got.Pix, want.Pix)
			}
		}
		p := path{number(1), number(9), 9, number(1), number(9), 9}
		for _, f := range []Filter{Bilinear, Bicubic} {
			interpolate(got.Pix, src, &p, f, fill)
			interpolateGeneric(want.Pix, src, &p, f, fill)
			same("interpolate", p, f)
		}
		w := walk{fixedPoint(number(20)), fixedPoint(number(20)), fixedPoint(number(2)), fixedPoint(number(2))}
		sampleNearest(got.Pix, src, w, fill)
		sampleNearestGeneric(want.Pix, src, w, fill)
		same("sample", w)
		reverse(got.Pix)
		reverseGeneric(want.Pix)
		same("reverse")
	}
}

// geometryCalls returns functions that each apply one operation to a 224×224 image, with arguments typical of data
// augmentation. names[i] is the name of calls[i].
func geometryCalls() (names []string, calls []func()) {
	src, dst, out := patternImage(224, 224), new(Image), make([]byte, 12*224*224)
	add := func(name string, call func()) {
		names = append(names, name)
		calls = append(calls, call)
	}
	for f, name := range []string{"nearest", "bilinear", "bicubic"} {
		add("rotate/"+name, func() { Rotate(dst, src, 9, Filter(f), Color{}) })
	}
	add("translate", func() { Affine(dst, src, [6]float64{1, 0, 30, 0, 1, 0}, Bilinear, Color{}) })
	add("pad", func() { Pad(dst, src, 4, 4, 4, 4, Reflect, Color{}) })
	add("mirror", func() { Mirror(src) })
	add("flip", func() { FlipVertically(src) })
	add("interleave", func() { Interleave(out, src, 3) })
	add("planes", func() { StorePlanar(out, src, 3) })
	norms := []Norm{{Std: [3]float32{0.229, 0.224, 0.225}}}
	add("floats", func() { ToFloats(out, src, 3, false, norms) })
	return names, calls
}

func TestGeometricOpsDoNotAllocate(t *testing.T) {
	names, calls := geometryCalls()
	for i, call := range calls {
		if n := testing.AllocsPerRun(2, call); n > 0 {
			t.Errorf("%s allocates %v times", names[i], n)
		}
	}
}

func BenchmarkGeometry(b *testing.B) {
	names, calls := geometryCalls()
	for i, call := range calls {
		b.Run(names[i], func(b *testing.B) {
			for b.Loop() {
				call()
			}
		})
	}
}

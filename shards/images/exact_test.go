package images

import (
	"bytes"
	"encoding/json"
	"hash/crc32"
	"image"
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

// noise returns the image of testdata/resize.py. Half of its values are 0 or 255.
func noise(width, height int) *pixels.Image {
	m := new(pixels.Image)
	m.Reset(width, height)
	for i := range 3 * width * height {
		v := uint32(i) * 2654435761
		v = (v ^ v>>15) * 2246822519
		m.Pix[i/3*4+i%3] = byte(clamp(int(v>>23)-128, 256))
	}
	return m
}

func interleaved(m *pixels.Image) []byte {
	rgb := make([]byte, 3*m.Width*m.Height)
	pixels.Interleave(rgb, m, 3)
	return rgb
}

// resizeCase is a result of testdata/resize.py.
type resizeCase struct {
	Library      string
	Filter       pixels.Filter
	Source, Size [2]int
	Part, Window [4]int
	Mirror       bool
	CRC          uint32
}

func resizeCases(t *testing.T) (cases []resizeCase) {
	if err := json.Unmarshal(read(t, "resize.json"), &cases); err != nil || len(cases) == 0 {
		t.Fatalf("%d cases: %v", len(cases), err)
	}
	return cases
}

// resize gives the bits of Pillow and torchvision.
func TestResizeExactly(t *testing.T) {
	var c codec
	var got pixels.Image
	for _, want := range resizeCases(t) {
		c.resize(&got, noise(want.Source[0], want.Source[1]), pixels.Resizing{
			Part:       image.Rect(want.Part[0], want.Part[1], want.Part[2], want.Part[3]),
			Size:       image.Pt(want.Size[0], want.Size[1]),
			Window:     image.Rect(want.Window[0], want.Window[1], want.Window[2], want.Window[3]),
			Filter:     want.Filter,
			Mirror:     want.Mirror,
			Tensor:     want.Library == "torch",
			WidthFirst: want.Library == "pillow12",
		})
		if crc32.ChecksumIEEE(interleaved(&got)) != want.CRC {
			t.Errorf("wrong pixels for %+v", want)
		}
	}
}

func rectangleIn(r *rand.Rand, size image.Point) image.Rectangle {
	x, y := r.IntN(size.X), r.IntN(size.Y)
	return image.Rect(x, y, x+1+r.IntN(size.X-x), y+1+r.IntN(size.Y-y))
}

// decodeResized gives the same pixels as decoding all of the file, turning it and resizing it.
func TestDecodeResized(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	var c codec
	for _, name := range []string{"baseline/420.q90.jpeg", "good/q50.420.progressive.jpeg", "good/rgb8.png", "good/palette.gif"} {
		s, err := openSource(read(t, name))
		if err != nil {
			t.Fatal(err)
		}
		stored := make([]byte, 3*s.size.X*s.size.Y)
		if err := (Decoder{Width: s.size.X, Height: s.size.Y}).Decode(stored, s.file, 0, 0); err != nil {
			t.Fatal(err)
		}
		for s.orientation = 0; s.orientation <= 8; s.orientation++ {
			var upright, got, want pixels.Image
			upright.Reset(s.orientation.size(s.size).X, s.orientation.size(s.size).Y)
			for i := range upright.Width * upright.Height {
				p := s.orientation.storedPoint(image.Pt(i%upright.Width, i/upright.Width), s.size)
				copy(upright.Pix[4*i:][:3], stored[3*(p.Y*s.size.X+p.X):])
			}
			for i := range 24 {
				to := pixels.Resizing{Part: rectangleIn(r, upright.Size()), Filter: pixels.Filter(i % 3), Mirror: i%2 == 0, Tensor: i%5 == 0}
				to.Size = image.Pt(1+r.IntN(40), 1+r.IntN(40))
				if i < 2 {
					to.Size = to.Part.Size()
				}
				to.Window = rectangleIn(r, to.Size)
				if err := c.decodeResized(&got, s, to); err != nil {
					t.Fatal(err)
				}
				c.resize(&want, &upright, to)
				if !bytes.Equal(interleaved(&got), interleaved(&want)) {
					t.Fatalf("%s with orientation %d: wrong pixels for %+v", name, s.orientation, to)
				}
			}
		}
	}
}

func TestResizeReusesMemory(t *testing.T) {
	var c codec
	var dst pixels.Image
	src := noise(50, 40)
	n := testing.AllocsPerRun(3, func() {
		for i := range 6 {
			c.resize(&dst, src, pixels.Resizing{
				Part: image.Rect(0, 0, 50, 40), Size: image.Pt(30, 30), Window: image.Rect(2, 2, 28, 28),
				Filter: pixels.Filter(i % 3), Tensor: i < 3,
			})
		}
	})
	if n > 0 {
		t.Errorf("%v allocations", n)
	}
}

// BenchmarkExact does the work of BenchmarkDecode's "training" with Pillow's bits, and parts of it.
func BenchmarkExact(b *testing.B) {
	s, err := openSource(photo(b))
	if err != nil {
		b.Fatal(err)
	}
	crop := Random(func(_, sample int) *rand.Rand { return rand.New(rand.NewPCG(1, uint64(sample))) })
	size := image.Pt(224, 224)
	var crops [64]pixels.Resizing
	for i := range crops {
		part := crop(0, i, s.size, size)
		crops[i] = pixels.Resizing{Part: part, Size: size, Window: image.Rectangle{Max: size}, Filter: pixels.Bilinear, Mirror: i%2 == 0}
	}
	var c codec
	var m pixels.Image
	norms := []pixels.Norm{{Std: [3]float32{0.229, 0.224, 0.225}}}
	decoded, floats := noise(s.size.X, s.size.Y), make([]byte, 12*size.X*size.Y)
	run := func(name string, do func(pixels.Resizing)) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				do(crops[i%len(crops)])
			}
		})
	}
	run("training", func(r pixels.Resizing) {
		if err := c.decodeResized(&m, s, r); err != nil {
			b.Fatal(err)
		}
		pixels.ToFloats(floats, &m, 3, false, norms)
	})
	run("bilinear", func(r pixels.Resizing) { c.resize(&m, decoded, r) })
	run("bicubic", func(r pixels.Resizing) {
		r.Filter = pixels.Bicubic
		c.resize(&m, decoded, r)
	})
	run("tensor", func(r pixels.Resizing) {
		r.Tensor = true
		c.resize(&m, decoded, r)
	})
}

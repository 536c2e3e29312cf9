package images

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/color"
	"image/png"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

// When Decoder.Frame is set, the crop is chosen in an image of that size and mapped onto the actual image with
// subpixel accuracy. The test covers every EXIF orientation, with 8-bit and 16-bit images.
func TestFrameCropHasSubpixelAccuracy(t *testing.T) {
	const step, side = 10, 8 // adjacent pixel values differ by step
	stored := image.Pt(24, 18)
	shallow, deep := image.NewRGBA(image.Rectangle{Max: stored}), image.NewRGBA64(image.Rectangle{Max: stored})
	for y := range stored.Y {
		for x := range stored.X {
			shallow.Set(x, y, color.RGBA{byte(step * x), byte(step * y), 0, 255})
			deep.Set(x, y, shallow.At(x, y))
		}
	}
	random := func(_, sample int) *rand.Rand { return rand.New(rand.NewPCG(1, uint64(sample))) }
	for _, m := range []image.Image{shallow, deep} {
		var file bytes.Buffer
		if err := png.Encode(&file, m); err != nil {
			t.Fatal(err)
		}
		s, err := openSource(file.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		for sample := range 160 {
			s.orientation = orientation(1 + sample%8)
			size := s.orientation.size(stored)
			d := Decoder{Width: side, Height: side, Crop: Random(random), Type: batch.Uint16, Frame: size.Mul(7)}
			tolerance := 0.15
			if sample >= 80 {
				d.Interpolation, tolerance = Nearest, 0.51
			}
			part, to, err := d.planResize(size, 0, sample)
			if err != nil {
				t.Fatal(err)
			}
			got := make([]byte, side*side*3*2)
			if err := new(codec).decode(got, s, part, to); err != nil {
				t.Fatal(err)
			}
			want := s.orientation.storedRect(d.Crop(0, sample, d.Frame, image.Point{}), stored.Mul(7))
			for y := 1; y < side-1; y++ { // filters are one-sided at the edges
				for x := 1; x < side-1; x++ {
					at := s.orientation.storedPoint(image.Pt(x, y), image.Pt(side, side))
					wantX := (float64(want.Min.X)+(float64(at.X)+0.5)*float64(want.Dx())/side)/7 - 0.5
					wantY := (float64(want.Min.Y)+(float64(at.Y)+0.5)*float64(want.Dy())/side)/7 - 0.5
					pixel := got[(y*side+x)*6:]
					gotX := float64(binary.NativeEndian.Uint16(pixel)) / 257 / step
					gotY := float64(binary.NativeEndian.Uint16(pixel[2:])) / 257 / step
					if max(math.Abs(gotX-wantX), math.Abs(gotY-wantY)) > tolerance {
						t.Fatalf("%T, sample %d: pixel (%d, %d) comes from (%.2f, %.2f), want (%.2f, %.2f)", m, sample, x, y, gotX, gotY, wantX, wantY)
					}
				}
			}
		}
	}
}

// Decoding succeeds for arbitrary values of Decoder.Frame, even if the crop maps to less than one source pixel or the
// image is decoded at a reduced resolution.
func TestDecodeWithRandomFrameSizes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	random := func(_, _ int) *rand.Rand { return r }
	for _, name := range []string{"good/q50.420.jpeg", "good/turned.png", "baseline/444.q75.jpeg"} {
		file := readTestdata(t, name)
		for i := range 600 {
			d := Decoder{Width: 1 + r.IntN(4), Height: 1 + r.IntN(4), Crop: Random(random), Flip: random, Upright: true}
			d.Frame = image.Pt(1+r.IntN(3000), 1+r.IntN(3000))
			d.Interpolation = []Interpolation{Bilinear, Bicubic, Nearest}[i%3]
			if err := decodeWithGuardBytes(t, d, file); err != nil {
				t.Fatalf("%s in a frame of %v: %v", name, d.Frame, err)
			}
		}
	}
}

func TestFramedBatchesRejectsWrongFrameCount(t *testing.T) {
	in, err := batch.From(batch.Step{Samples: []int{0}}, batch.Ragged("image", [][]byte{readTestdata(t, "good/rgb8.png")}))
	if err != nil {
		t.Fatal(err)
	}
	_, err = Decoder{Column: "image"}.FramedBatches(1)(t.Context(), in, slices.Repeat([]image.Point{{4, 4}}, 2))
	if err == nil || !strings.Contains(err.Error(), "2 frame sizes for 1 rows") {
		t.Errorf("got error %v, want one about the number of frame sizes", err)
	}
}

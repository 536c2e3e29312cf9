package images

import (
	"fmt"
	"image"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/mutate"
)

func TestDecodeLabelMasks(t *testing.T) {
	file := func(text string) batch.Column { return batch.Ragged("m", [][]byte{[]byte(text)}) }
	cube := batch.Values("m", []int16{1, 2, 3, 4, 5, 6, 7, -8}, 2, 2, 2)
	for _, c := range []struct {
		d    Decoder
		mask batch.Column
		want string // the type and the second pixel of each row, or the error
	}{
		{Decoder{}, cube, "int16[2 1 2] [3 4 7 -8]"},
		{Decoder{Planar: true, Type: batch.Int64}, cube, "int64[2 2 1] [2 4 6 -8]"},
		{Decoder{Type: batch.Uint8}, cube, "mask label -8 cannot be represented as uint8"},
		{Decoder{Type: batch.Float32}, file("[[1,2],[3,0.5]]"), "float32[2 1] [2 0.5]"},
		{Decoder{}, file("[[1,2],[3,0.5]]"), "mask label 0.5"},
		{Decoder{Type: batch.Int64}, batch.Values("m", []float64{0, 1 << 63, 0, 0}, 2, 2), "cannot be represented as int64"},
		{Decoder{}, file("[[true,false],[true,true]]"), "int64[2 1] [0 1]"},
		{Decoder{}, file("[[1,2],[3]]"), "cannot convert the value to an array"},
		{Decoder{}, file("[1,[3]]"), "cannot convert the value to an array"},
		{Decoder{}, file("[[1,null]]"), "cannot convert the value to an array"},
		{Decoder{}, file("[[]]"), "cannot convert the value to an array"},
		{Decoder{}, file("[1,2]"), "invalid mask shape [2]"},
		{Decoder{}, file("P5 2 2 255 \x00\x07\x00\x14"), "int64[2 1] [7 20]"},
		{Decoder{}, file("P4 2 2 \x40\x00"), "int64[2 1] [0 1]"},
		{Decoder{}, file("P6 2 2 255 abcaaaaaaaaa"), "found color [97 98 99]"},
	} {
		d := c.d
		d.Column, d.Mode, d.Height, d.Width, d.Crop = "m", Labels, 2, 1, fixedCrop(image.Rect(1, 0, 2, 2))
		in, err := batch.From(batch.Step{Samples: []int{0}}, c.mask)
		if err != nil {
			t.Fatal(err)
		}
		out, err := d.Batches(1)(t.Context(), in)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(out.Column("m").Field, batch.Append[float64](nil, out.Column("m")))
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q: %s, want %s", c.mask.Data, got, c.want)
		}
	}
}

// With random Decoder options, decoding a valid file overwrites the whole output buffer, and decoding a corrupt file
// either succeeds or returns an error.
func TestDecodeWithRandomOptions(t *testing.T) {
	names, _ := filepath.Glob("testdata/good/*")
	r := rand.New(rand.NewPCG(5, 6))
	random := func(_, sample int) *rand.Rand { return rand.New(rand.NewPCG(1, uint64(sample))) }
	for i := range 300 {
		d := Decoder{
			Width: 1 + r.IntN(40), Height: 1 + r.IntN(40), Flip: random, Upright: true, Planar: r.IntN(2) == 0, MaxPixels: 1 << 16,
			Mode: []Mode{RGB, RGBA, Gray, Labels}[r.IntN(4)], Crop: Random(random),
		}
		if d.Mode != Labels {
			d.Type, d.Interpolation = pixelTypes[r.IntN(len(pixelTypes))], []Interpolation{Bilinear, Bicubic, Nearest}[r.IntN(3)]
		}
		if r.IntN(2) == 0 {
			d.Crop, d.Resize = nil, max(d.Width, d.Height)+r.IntN(9)
		}
		name, n := filepath.Base(names[i%len(names)]), d.Width*d.Height*d.Mode.channels()*d.valueType().Size()
		file, zeros, ones := readTestdata(t, "good/"+name), make([]byte, n), []byte(strings.Repeat("\xff", n))
		for what, damaged := range mutate.Copies(file, uint64(i), 2) {
			if err := d.Decode(make([]byte, n), damaged, 0, i); err != nil && !strings.HasPrefix(err.Error(), "images: ") {
				t.Errorf("%s, %s: %v", name, what, err)
			}
		}
		err := d.Decode(zeros, file, 0, i)
		if err != nil && (strings.Contains(err.Error(), "color mask") || strings.Contains(err.Error(), "would be clipped")) {
			continue
		}
		if err != nil || d.Decode(ones, file, 0, i) != nil || string(zeros) != string(ones) {
			t.Errorf("%s with %+v: the pixels differ, or %v", name, d, err)
		}
	}
}

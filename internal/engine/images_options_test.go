package engine_test

import (
	"bytes"
	"image"
	"image/color"
	"image/png"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

type optionsByColumn = map[string]engine.Images

var maskOptions = engine.Images{Mode: "labels"}

func TestInvalidImageOptionsAreRejected(t *testing.T) {
	path := writeShards(t, batch.Ragged("mask", encodePNGs(t, 2)), batch.Ragged("photo", encodePNGs(t, 2)), idColumn(2))
	for want, columns := range map[string]optionsByColumn{
		`"photo": invalid Images.Scale [1 0.5]`:       {"mask": maskOptions, "photo": {Height: 2, Width: 2, Crop: "random", Scale: []float64{1, 0.5}}},
		"invalid Images.Ratio [2]":                    {"photo": {Height: 2, Width: 2, Crop: "random", Ratio: []float64{2}}},
		"apply only to random crops":                  {"photo": {Scale: []float64{0.5, 1}}},
		"invalid Images.Resize 3":                     {"photo": {Height: 2, Width: 4, Resize: 3}},
		"cannot be combined with Images.Crop":         {"photo": {Height: 2, Width: 2, Resize: 3, Crop: "random"}},
		`invalid Images.Mode "hsv"`:                   {"photo": {Mode: "hsv"}},
		`invalid Images.Interpolation "box"`:          {"photo": {Interpolation: "box"}},
		"invalid Images.Type int64":                   {"photo": {Type: batch.Int64}},
		"cannot be used with label masks; omit it":    {"mask": {Mode: "labels", Interpolation: "bicubic"}},
		"Images.Mean cannot be used with label masks": {"mask": {Mode: "labels", Mean: []float64{1}}},
		"different values for Images.Flip":            {"mask": {Mode: "labels", Flip: true}},
		`"id", which does not contain image files`:    {"id": maskOptions},
		`"masks", which is not among the loaded`:      {"masks": maskOptions},
	} {
		if _, err := engine.Open(t.Context(), path, engine.Config{Images: engine.Images{Columns: columns}}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open returned %v, want an error containing %q", err, want)
		}
	}
}

// With several image columns, a mask is paired with the main image and cropped to the same region, even if their
// output sizes differ.
func TestMaskIsCroppedLikeMainImage(t *testing.T) {
	var columns []storage.Column
	for _, name := range []string{"preview", "depth", "mask", "photo"} {
		columns = append(columns, storage.Column{Field: batch.Field{Name: name}, Kind: "image"})
	}
	im := engine.Images{Height: 10, Width: 20, Columns: optionsByColumn{"preview": {}, "depth": {Flip: true}, "mask": {Height: 5, Width: 5, Mode: "labels"}}}
	all, err := im.Decoders(0, columns)
	part, _, _ := all["mask"].Part(image.Pt(40, 40), 0, 0)
	if err != nil || all["mask"].Photo != "photo" || part != image.Rect(0, 10, 40, 30) {
		t.Errorf("mask crop = %v of column %q, error %v; want (0,10)-(40,30) of column photo", part, all["mask"].Photo, err)
	}
}

func TestImageWarnings(t *testing.T) {
	size := image.Rect(0, 0, 1, 1)
	twice := func(name string, m image.Image) batch.Column {
		var file bytes.Buffer
		if err := png.Encode(&file, m); err != nil {
			t.Fatal(err)
		}
		return batch.Ragged(name, [][]byte{file.Bytes(), file.Bytes()})
	}
	deep := func(pix ...byte) batch.Column { return twice("photo", &image.Gray16{Pix: pix, Stride: 2, Rect: size}) }
	photo, array := twice("photo", image.NewRGBA(size)), batch.Values("y", make([]uint8, 2), 1, 1)
	for name, c := range map[string]struct {
		a, b   batch.Column
		images engine.Images
		want   string
	}{
		"not clipped":    {deep(0, 255), idColumn(2), engine.Images{Flip: true}, ""},
		"palette":        {photo, twice("mask", image.NewPaletted(size, color.Palette{color.White})), engine.Images{}, ""},
		"resized":        {photo, twice("mask", image.NewGray(size)), engine.Images{Height: 2, Width: 2}, ""},
		"color, resized": {photo, twice("mask", image.NewRGBA(size)), engine.Images{Height: 2, Width: 2}, `but is being converted to RGB and resized`},
		"rows, color":    {photo, twice("mask", image.NewRGBA(size)), engine.Images{Planar: true, Flip: true}, `"mask" appears to contain`},
		"not decoded":    {photo, twice("mask", image.NewGray(size)), engine.Images{Encoded: true}, ""},
		"array, flipped": {photo, array, engine.Images{Flip: true}, `column "y"`},
		"labels":         {photo, array, engine.Images{Flip: true, Columns: optionsByColumn{"y": maskOptions}}, ""},
		"gray, resized":  {photo, twice("mask", image.NewGray(size)), engine.Images{Columns: optionsByColumn{"mask": {Height: 2, Width: 2, Mode: "gray"}}}, `mode="labels"`},
		"left out":       {photo, twice("mask", image.NewRGBA(size)), engine.Images{Columns: optionsByColumn{"photo": {Flip: true}}}, `"mask"`},
		"rows, left out": {photo, twice("mask", image.NewGray(size)), engine.Images{Columns: optionsByColumn{"photo": {Flip: true}}}, ""},
		"rows, file":     {photo, twice("mask", image.NewGray(size)), engine.Images{Flip: true}, ""},
		"rows, array":    {photo, array, engine.Images{Flip: true}, `column "y"`},
		"array":          {photo, array, engine.Images{}, ""},
	} {
		var said []string
		cfg := engine.Config{Images: c.images}
		cfg.Whole = strings.HasPrefix(name, "rows")
		cfg.Warn = func(message string) { said = append(said, message) }
		p, err := engine.Open(t.Context(), writeShards(t, c.a, c.b), cfg)
		if err != nil {
			t.Fatal(err)
		}
		for b, err := range p.Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			if cfg.Whole {
				p.Frames(b, 0)
			}
		}
		if p.Close(); len(said) != min(1, len(c.want)) || !strings.Contains(strings.Join(said, ""), c.want) {
			t.Errorf("%s: the warnings are %q, want %q", name, said, c.want)
		}
	}
}

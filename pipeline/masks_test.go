package pipeline_test

import (
	"bytes"
	"image"
	"image/color"
	"image/png"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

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
		images pipeline.Images
		want   string
	}{
		"clipped":        {deep(1, 0), ids(2), pipeline.Images{}, `column "photo": 16-bit`},
		"not clipped":    {deep(0, 255), ids(2), pipeline.Images{Flip: true}, ""},
		"palette":        {photo, twice("mask", image.NewPaletted(size, color.Palette{color.White})), pipeline.Images{}, `"mask" looks like masks, and is turned to RGB,`},
		"resized":        {photo, twice("mask", image.NewGray(size)), pipeline.Images{Height: 2, Width: 2}, `"mask" looks like masks, and is turned to RGB and resized`},
		"not decoded":    {photo, twice("mask", image.NewGray(size)), pipeline.Images{Encoded: true}, ""},
		"array, flipped": {photo, array, pipeline.Images{Flip: true}, `column "y"`},
		"array":          {photo, array, pipeline.Images{}, ""},
	} {
		var said []string
		cfg := pipeline.Config{Images: c.images}
		cfg.Warn = func(message string) { said = append(said, message) }
		p, err := pipeline.Open(t.Context(), write(t, c.a, c.b), cfg)
		if err != nil {
			t.Fatal(err)
		}
		for _, err := range p.Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
		}
		if p.Close(); len(said) != min(1, len(c.want)) || !strings.Contains(strings.Join(said, ""), c.want) {
			t.Errorf("%s: the warnings are %q, want %q", name, said, c.want)
		}
	}
}

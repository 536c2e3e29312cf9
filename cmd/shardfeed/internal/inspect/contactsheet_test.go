package inspect

import (
	"bytes"
	"image/color"
	"image/png"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// The contact sheet draws a 2×2 image and its label, whether the image is stored as HWC, CHW, grayscale or a PNG
// file. A corrupt image is drawn as a pink placeholder.
func TestContactSheetDrawsEveryImageLayout(t *testing.T) {
	red, green, blue, gray := color.RGBA{250, 0, 0, 255}, color.RGBA{0, 240, 0, 255}, color.RGBA{0, 0, 230, 255}, color.RGBA{100, 100, 100, 255}
	var file bytes.Buffer
	picture, err := imageFromRow(batch.Values("", []uint8{250, 0, 0, 0, 240, 0, 0, 0, 230, 100, 100, 100}, 2, 2, 3), storage.Column{Field: batch.Field{Type: batch.Uint8, Shape: []int{2, 2, 3}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := png.Encode(&file, picture); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		images batch.Column
		want   []color.RGBA
	}{
		"H×W×3": {batch.Values("x", []uint8{250, 0, 0, 0, 240, 0, 0, 0, 230, 100, 100, 100}, 2, 2, 3), []color.RGBA{red, green, blue, gray}},
		"3×H×W": {batch.Values("x", []uint8{250, 0, 0, 100, 0, 240, 0, 100, 0, 0, 230, 100}, 3, 2, 2), []color.RGBA{red, green, blue, gray}},
		"H×W":   {batch.Values("x", []uint8{100, 100, 100, 0}, 2, 2), []color.RGBA{gray, gray, gray, {0, 0, 0, 255}}},
		"file":  {batch.Ragged("x", [][]uint8{file.Bytes()}), []color.RGBA{red, green, blue, gray}},
		"bad":   {batch.Ragged("x", [][]uint8{file.Bytes()[:40]}), []color.RGBA{{255, 200, 200, 255}, {255, 200, 200, 255}, {255, 200, 200, 255}, {255, 200, 200, 255}}},
	} {
		dir, kinds := filepath.Join(t.TempDir(), "shards"), map[string]string{}
		if c.images.Ragged() {
			kinds["x"] = "image"
		}
		w, err := write.Create(dir, write.WriterConfig{Kinds: kinds, Classes: map[string][]string{"y": {"cat", "dog"}}})
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Write(batch.Values("before", []float64{1}), c.images, batch.Values("y", []int32{1})); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		out := filepath.Join(t.TempDir(), "sheet.png")
		cmd := newInspectCommand()
		cmd.SetArgs([]string{dir, "--png", out})
		if err := cmd.Execute(); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(out)
		if err != nil {
			t.Fatal(err)
		}
		sheet, err := png.Decode(bytes.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		for i, want := range c.want {
			x, y := cellSize/4+i%2*cellSize/2, cellSize/4+i/2*cellSize/2
			if got := color.RGBAModel.Convert(sheet.At(x, y)); got != want {
				t.Errorf("%s: pixel %d is %v, want %v", name, i, got, want)
			}
		}
		dark := 0
		for x := range cellSize {
			for y := range labelHeight {
				if r, _, _, _ := sheet.At(x, cellSize+y).RGBA(); r < 0x8000 {
					dark++
				}
			}
		}
		if dark < 20 {
			t.Errorf("%s: the label has %d dark pixels", name, dark)
		}
	}
}

package engine_test

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"image"
	"image/color"
	"image/png"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage"
)

func pngFile(t *testing.T, m image.Image) []byte {
	var file bytes.Buffer
	if err := png.Encode(&file, m); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// firstValues returns the values of one column in the first batch, or the error of reading that batch.
func firstValues(t *testing.T, path, column string, cfg engine.Config) ([]float64, error) {
	cfg.Order, cfg.BatchSize, cfg.Warn = "sequential", 1, func(string) {}
	for b, err := range openPath(t, path, cfg).Epoch(t.Context(), 0, 0) {
		if err != nil {
			return nil, err
		}
		return batch.Append[float64](nil, b.Column(column)), nil
	}
	t.Fatal("there is no batch")
	return nil, nil
}

func distinctValues(values []float64) []float64 {
	return slices.Compact(slices.Sorted(slices.Values(values)))
}

func TestMaskIsRecognizedByNameAndChannels(t *testing.T) {
	bounds := image.Rect(0, 0, 16, 16)
	gray, colored := image.NewGray(bounds), image.NewRGBA(bounds)
	palette := image.NewPaletted(bounds, color.Palette{color.Gray{50}, color.Gray{90}})
	for i := range gray.Pix {
		if i%16 >= 7 {
			gray.Pix[i], palette.Pix[i] = 20, 1
		}
		colored.Set(i%16, i/16, color.RGBA{1, 2, 3, 255})
	}
	resize := engine.Images{Height: 8, Width: 8}
	normalize := engine.Images{Height: 8, Width: 8, Type: batch.Float32, Planar: true, Mean: []float64{0.5}}
	for name, c := range map[string]struct {
		mask   image.Image
		images engine.Images
		count  int
		want   []float64
	}{
		"palette":             {palette, engine.Images{}, 256, []float64{0, 1}},
		"resized":             {gray, resize, 64, []float64{0, 20}},
		"normalized":          {gray, normalize, 64, []float64{0, 20}},
		"follows its image":   {gray, engine.Images{Columns: optionsByColumn{"photo": normalize}}, 64, []float64{0, 20}},
		"own size":            {gray, engine.Images{Columns: optionsByColumn{"mask": resize}}, 64, []float64{0, 20}},
		"explicit mode":       {palette, engine.Images{Columns: optionsByColumn{"mask": {Mode: "rgb"}}}, 768, []float64{50, 90}},
		"mode of all columns": {palette, engine.Images{Mode: "gray"}, 256, []float64{50, 90}},
		"three channels":      {colored, resize, 192, []float64{1, 2, 3}},
	} {
		path := writeShards(t, gradientImages(t, "photo", 1, 32, 32), batch.Ragged("mask", [][]byte{pngFile(t, c.mask)}))
		got, err := firstValues(t, path, "mask", engine.Config{Images: c.images})
		if err != nil || len(got) != c.count || !slices.Equal(distinctValues(got), c.want) {
			t.Errorf("%s: got %d values of %v, error %v; want %d of %v", name, len(got), distinctValues(got), err, c.count, c.want)
		}
	}
}

func TestGray16IsNeverClipped(t *testing.T) {
	for _, hasTransparency := range []bool{false, true} {
		write := func(first, second uint16) string {
			m := image.NewGray16(image.Rect(0, 0, 2, 1))
			m.SetGray16(0, 0, color.Gray16{first})
			m.SetGray16(1, 0, color.Gray16{second})
			file := pngFile(t, m)
			if hasTransparency {
				const endOfHeader = 33
				chunk := []byte("\x00\x00\x00\x02tRNS\x00\x01")
				file = slices.Insert(file, endOfHeader, binary.BigEndian.AppendUint32(chunk, crc32.ChecksumIEEE(chunk[4:]))...)
			}
			return writeShards(t, batch.Ragged("photo", [][]byte{file, encodePNGs(t, 1)[0]}))
		}
		deep := write(300, 60000)
		_, err := firstValues(t, deep, "photo", engine.Config{Options: storage.Options{SkipBad: 5}})
		if err == nil || !strings.Contains(err.Error(), "set Images.Type to uint16") {
			t.Errorf("tRNS %t: got error %v, want advice to set Images.Type", hasTransparency, err)
		}
		got, err := firstValues(t, deep, "photo", engine.Config{Images: engine.Images{Type: batch.Uint16}})
		if want := []float64{300, 60000}; err != nil || !slices.Equal(distinctValues(got), want) {
			t.Errorf("tRNS %t: got %v, %v, want %v", hasTransparency, got, err, want)
		}
		got, err = firstValues(t, write(7, 255), "photo", engine.Config{})
		if want := []float64{7, 255}; err != nil || !slices.Equal(distinctValues(got), want) {
			t.Errorf("tRNS %t: got %v, %v, want %v", hasTransparency, got, err, want)
		}
	}
}

func TestBoxesNeverStayBehind(t *testing.T) {
	type columns = []batch.Column
	list := func(name string, values ...float32) columns { return columns{batch.Ragged(name, [][]float32{values})} }
	text := func(name, value string) columns { return columns{batch.Ragged(name, [][]byte{[]byte(value)})} }
	scalars := func(names ...string) (all columns) {
		for _, name := range names {
			all = append(all, batch.Values(name, []int32{5}))
		}
		return all
	}
	resize, crop, flip := engine.Images{Height: 8, Width: 8}, engine.Images{Height: 8, Width: 4}, engine.Images{Flip: true}
	for name, c := range map[string]struct {
		others columns
		images engine.Images
		stops  bool
	}{
		"resized":             {list("bbox", 8, 8, 16, 16), resize, true},
		"flipped":             {list("gtBoxes", 8, 8, 16, 16), flip, true},
		"cropped fractions":   {list("bbox", 0.5, 0.5, 0.2, 0.2), crop, true},
		"keypoints":           {list("keypoints", 8, 8, 3, 4), resize, true},
		"sides":               {scalars("xmin", "ymin", "xmax", "ymax"), resize, true},
		"corners":             {scalars("x1", "y1", "x2", "y2"), resize, true},
		"JSON":                {text("objects", `[{"mask": [1], "box": {"x": 3, "y": 4, "w": 5, "h": 6}}]`), resize, true},
		"XML":                 {text("xml", "<a><bndbox><xmin>3</xmin><ymin>4</ymin></bndbox></a>"), resize, true},
		"augmented":           {text("objects", `{"bbox": [1, 2, 3, 4]}`), engine.Images{Augment: geometricAugmentations}, true},
		"slightly outside":    {list("bbox", -2, -3, 18, 19), resize, true},
		"padded":              {list("bbox", 8, 8, 16, 16, -100, -100, -100, -100), resize, true},
		"with a class":        {list("bbox", 8, 8, 16, 16, 80), resize, true},
		"flipped thousandths": {list("bbox", 100, 200, 900, 950), flip, true},

		"thousandths":       {list("bbox", 100, 200, 900, 950), resize, false},
		"longitudes":        {list("bbox", -73.99, 4.7, -73.98, 4.8), crop, false},
		"far negative":      {list("bbox", -500, -400, 10, 10), resize, false},
		"same size":         {list("bbox", 8, 8, 16, 16), engine.Images{Height: 16, Width: 16}, false},
		"only converted":    {list("bbox", 8, 8, 16, 16), engine.Images{Type: batch.Float32}, false},
		"resized fractions": {list("boxes", 7, 0.5, 0.5, 0.2, 0.2), resize, false},
		"no boxes":          {list("bbox"), flip, false},
		"map tile":          {list("bbox", 500000, 4100000, 500256, 4100256), flip, false},
		"box office":        {list("box_office", 8, 8, 16, 16), flip, false},
		"variables":         {scalars("x1", "x2", "y1"), flip, false},
	} {
		path := writeShards(t, append(c.others, gradientImages(t, "photo", 1, 16, 16))...)
		cfg := engine.Config{Images: c.images, Options: storage.Options{SkipBad: 5}}
		_, err := firstValues(t, path, "photo", cfg)
		if c.stops != (err != nil) || c.stops && !strings.Contains(err.Error(), "contains coordinates") {
			t.Errorf("%s: got error %v, want one about coordinates: %t", name, err, c.stops)
		}
		cfg.Columns = []string{"photo"}
		if _, err := firstValues(t, path, "photo", cfg); err != nil {
			t.Errorf("%s, without the coordinates: %v", name, err)
		}
	}
}

// On a page of 762 by 1000 pixels, only the shorter side shows that coordinates up to 1000 are not pixels.
func TestBoxesAreComparedWithBothSides(t *testing.T) {
	page := batch.Ragged("photo", [][]byte{pngFile(t, image.NewGray(image.Rect(0, 0, 762, 1000)))})
	for right, stops := range map[float32]bool{700: true, 900: false} {
		path := writeShards(t, page, batch.Ragged("bbox", [][]float32{{100, 200, right, 950}}))
		cfg := engine.Config{Images: engine.Images{Height: 8, Width: 8, Crop: "whole"}}
		if _, err := firstValues(t, path, "photo", cfg); stops != (err != nil) {
			t.Errorf("right side at %v: got error %v, want one: %t", right, err, stops)
		}
	}
}

func TestNestedBoxesAreFoundInLateRow(t *testing.T) {
	const rows = 1600
	photos := batch.Ragged("photo", slices.Repeat([][]byte{pngFile(t, image.NewGray(image.Rect(0, 0, 4, 4)))}, rows))
	for empty, filled := range map[string]string{
		`{"bbox": []}`:   `{"bbox": [[1, 2, 3, 4]]}`,
		`{"bbox": null}`: `{"bbox": [1, 2, 3, 4]}`,
		`[]`:             `[{"bbox": [1, 2, 3, 4]}]`,
	} {
		objects := slices.Repeat([][]byte{[]byte(empty)}, rows)
		objects[1203] = []byte(filled)
		cfg := engine.Config{Order: "sequential", BatchSize: 8, Images: engine.Images{Height: 2, Width: 2}}
		var err error
		for _, err = range openPath(t, writeShards(t, photos, batch.Ragged("objects", objects)), cfg).Epoch(t.Context(), 0, 0) {
			if err != nil {
				break
			}
		}
		if err == nil || !strings.Contains(err.Error(), `"objects.bbox" contains coordinates`) {
			t.Errorf("among %s: got error %v, want one about coordinates", empty, err)
		}
	}
}

// v0.12.0 converted masks to colors, so its states stop. They lack the fingerprint that current states have.
func TestOldStateStopsIfMaskIsRecognized(t *testing.T) {
	path := writeShards(t, gradientImages(t, "photo", 4, 2, 2), grayImages(t, "mask", 4, 2, 2))
	whole := storage.Options{Whole: true}
	for name, c := range map[string]struct {
		cfg  engine.Config
		want string // part of the error, or "" if the state resumes
	}{
		"batches":        {engine.Config{}, "now read as labels"},
		"converted rows": {engine.Config{Options: whole, Images: engine.Images{Type: batch.Float32}}, "now read as labels"},
		"following rows": {engine.Config{Options: whole, Images: engine.Images{Columns: optionsByColumn{"photo": {Flip: true}}}}, "with its image"},
		"unchanged rows": {engine.Config{Options: whole, Images: engine.Images{Height: 1, Width: 1}}, ""},
	} {
		c.cfg.BatchSize = 1
		p := openPath(t, path, c.cfg)
		saved := p.Cursor(batch.Step{Index: 1})
		if _, _, err := p.Resume(saved); err != nil {
			t.Fatal(err)
		}
		_, saved.Order, _ = fingerprint.Cut(saved.Order)
		if _, _, err := p.Resume(saved); (err != nil) != (c.want != "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got error %v, want %q", name, err, c.want)
		}
	}
}

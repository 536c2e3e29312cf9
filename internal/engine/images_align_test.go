package engine_test

import (
	"bytes"
	"image"
	"image/color"
	"image/png"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
)

// gradientImages returns a column of n identical PNG images in which red increases from left to right and green from
// top to bottom. A pixel's color therefore identifies its relative position.
func gradientImages(t *testing.T, name string, n, width, height int) batch.Column {
	m := image.NewRGBA(image.Rect(0, 0, width, height))
	for y := range height {
		for x := range width {
			m.Set(x, y, color.RGBA{byte((256*x + 128) / width), byte((256*y + 128) / height), 0, 255})
		}
	}
	var file bytes.Buffer
	if err := png.Encode(&file, m); err != nil {
		t.Fatal(err)
	}
	return batch.Ragged(name, slices.Repeat([][]byte{file.Bytes()}, n))
}

// decodeEpoch writes the columns to a dataset, and reads one epoch with the given image options. It returns the bytes
// of each column, and the warnings.
func decodeEpoch(t *testing.T, images engine.Images, columns ...batch.Column) (data map[string][]byte, warnings []string) {
	cfg := engine.Config{Images: images, BatchSize: 7, Order: "sequential"}
	cfg.Warn = func(message string) { warnings = append(warnings, message) }
	data = map[string][]byte{}
	for b, err := range openPath(t, writeShards(t, columns...), cfg).Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range columns {
			data[c.Name] = append(data[c.Name], b.Column(c.Name).Data...)
		}
	}
	return data, warnings
}

var randomCropAndFlip = engine.Images{Height: 16, Width: 16, Crop: "random", Flip: true}

// If a row contains the same image at two resolutions, both are cropped to the same region. Adding the smaller image
// doesn't change the crops of the larger one.
func TestCropsAreAlignedAcrossResolutions(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes long with the race detector")
	}
	large, small := gradientImages(t, "photo", 200, 256, 192), gradientImages(t, "small", 200, 64, 48)
	alone, _ := decodeEpoch(t, randomCropAndFlip, large)
	for _, columns := range [][]batch.Column{{large, small}, {small, large}} {
		got, said := decodeEpoch(t, engine.Images{Columns: optionsByColumn{"photo": randomCropAndFlip, "small": randomCropAndFlip}}, columns...)
		if said != nil || !bytes.Equal(got["photo"], alone["photo"]) {
			t.Errorf("the crops of the photo have changed, or there are warnings: %q", said)
		}
		for i, v := range got["photo"] {
			if off := int(v) - int(got["small"][i]); max(off, -off) > 3 {
				t.Fatalf("row %d: the images show places that are %d/256 of a side apart", i/(16*16*3), off)
			}
		}
	}
}

func TestWarnsIfImageColumnsAreCroppedDifferently(t *testing.T) {
	type options = engine.Images
	center := options{Height: 16, Width: 16}
	const left, aspect = `is not cropped and flipped in the same way as column "photo"`, `(30×30 pixels) has a different aspect ratio than the 64×48`
	for name, c := range map[string]struct {
		column        string
		width, height int
		photo, other  options
		want          string
	}{
		"not flipped":        {"depth", 64, 48, options{Flip: true}, options{Mode: "gray", Type: batch.Uint16}, left},
		"not cropped":        {"clean", 64, 48, center, options{}, left},
		"only it is flipped": {"clean", 64, 48, center, options{Height: 16, Width: 16, Flip: true}, left},
		"center for random":  {"clean", 32, 24, randomCropAndFlip, options{Height: 16, Width: 16, Flip: true}, left},
		"other scale":        {"clean", 64, 48, randomCropAndFlip, options{Height: 16, Width: 16, Crop: "random", Flip: true, Scale: []float64{0.9, 1}}, left},
		"no resize":          {"clean", 64, 48, options{Height: 16, Width: 16, Resize: 20}, center, left},
		"other shape":        {"clean", 64, 48, center, options{Height: 8, Width: 16}, left},
		"encoded":            {"clean", 64, 48, center, options{Encoded: true}, left},
		"random, unrelated":  {"positive", 30, 30, randomCropAndFlip, randomCropAndFlip, ""},
		"random, stretched":  {"target", 30, 30, randomCropAndFlip, randomCropAndFlip, aspect},
		"center, stretched":  {"normals", 30, 30, center, center, aspect},

		"same options":      {"depth", 64, 48, randomCropAndFlip, options{Height: 4, Width: 4, Crop: "random", Flip: true, Mode: "gray"}, ""},
		"half of each size": {"clean", 32, 24, options{Height: 16, Width: 16, Resize: 20}, options{Height: 8, Width: 8, Resize: 10}, ""},
		"rounded size":      {"clean", 21, 16, randomCropAndFlip, randomCropAndFlip, ""},
		"whole":             {"normals", 30, 30, options{Height: 16, Width: 16, Crop: "whole"}, options{}, ""},
		"unrelated":         {"style", 30, 30, center, center, ""},
		"unrelated, as is":  {"style", 30, 30, randomCropAndFlip, options{}, ""},
	} {
		images := options{Columns: optionsByColumn{"photo": c.photo, c.column: c.other}}
		_, said := decodeEpoch(t, images, gradientImages(t, "photo", 20, 64, 48), gradientImages(t, c.column, 20, c.width, c.height))
		if len(said) != min(1, len(c.want)) || c.want != "" && !strings.Contains(said[0], `"`+c.column+`" `+c.want) {
			t.Errorf("%s: the warnings are %q, want %q", name, said, c.want)
		}
	}
}

func TestWarnsIfAnnotationsAreNotCroppedWithImage(t *testing.T) {
	floats := func(name string, shape ...int) batch.Column {
		n := 1
		for _, side := range shape {
			n *= side
		}
		return batch.Values(name, make([]float32, n), shape...)
	}
	check := func(want bool, columns ...batch.Column) {
		for _, c := range columns {
			_, said := decodeEpoch(t, randomCropAndFlip, gradientImages(t, "photo", 1, 8, 6), c)
			if want != (len(said) == 1) || want && !strings.Contains(said[0], c.Name) {
				t.Errorf("%v: warnings = %q, want a warning about the column: %t", c.Field, said, want)
			}
		}
	}
	check(true, floats("polygon", 8), floats("joints", 3, 2), floats("xmin"), floats("nose_x"), floats("height_map", 6, 8))
	check(true, batch.Ragged("depth", [][]byte{[]byte("\x93NUMPY")}))
	check(false, floats("joints", 7), floats("box_office"), floats("x1"), floats("features", 5, 9), floats("loss_mask", 4))
}

func TestWarnsIfMeanOrStdIsNotScaledToUnitRange(t *testing.T) {
	for _, c := range []struct {
		mean, std []float64
		warnings  int
	}{
		{[]float64{124, 116, 104}, []float64{58, 57, 57}, 1},
		{[]float64{127.5}, nil, 1},
		{nil, []float64{255}, 1},
		{[]float64{0.485, 0.456, 0.406}, []float64{0.229, 0.224, 0.225}, 0},
		{[]float64{1}, []float64{2}, 0},
	} {
		each := engine.Images{Type: batch.Float32, Mean: c.mean, Std: c.std}
		_, said := decodeEpoch(t, engine.Images{Columns: optionsByColumn{"photo": each, "clean": each}}, gradientImages(t, "photo", 1, 2, 2), gradientImages(t, "clean", 1, 2, 2))
		if len(said) != c.warnings || said != nil && !strings.Contains(said[0], "divide both by 255") {
			t.Errorf("mean %v, std %v: warnings = %q, want %d about dividing by 255", c.mean, c.std, said, c.warnings)
		}
	}
}

// When Weighted repeats a sample, the sample gets a different random crop in each optimizer step. Gradient
// accumulation doesn't change the crops.
func TestRepeatedSampleGetsDifferentCrops(t *testing.T) {
	const length = 8
	data := filesDataset(writeShards(t, gradientImages(t, "photo", 1, 40, 30))).Weighted([]float64{1}, length)
	crops := func(size, accumulation int) (all []string) {
		cfg := engine.Config{BatchSize: size, Accumulation: accumulation}
		cfg.Images = engine.Images{Height: 4, Width: 4, Crop: "random"}
		for b, err := range openDataset(t, data, cfg).Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			for row := range b.Rows() {
				all = append(all, string(b.Column("photo").Row(row).Data))
			}
		}
		return all
	}
	want := crops(2, 1)
	if !slices.Equal(crops(1, 2), want) {
		t.Error("accumulation changes the crops")
	}
	if different := len(slices.Compact(want)); different != length/2 {
		t.Errorf("%d steps have %d distinct crops, want one per step", length/2, different)
	}
}

package engine_test

import (
	"bytes"
	"image"
	"image/png"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

var (
	colorAugmentations     = augment.List{augment.ColorJitter{Brightness: &augment.Range{0.2, 0.9}}}
	geometricAugmentations = augment.List{augment.RandAugment{}}
)

// A resumed epoch yields the same augmented pixels as an uninterrupted one. A different seed or epoch yields
// different pixels.
func TestAugmentIsReproducibleAfterResume(t *testing.T) {
	path := writeShards(t, gradientImages(t, "photo", 12, 20, 16))
	pixels := func(seed uint64, epoch, skip int) (all []byte) {
		images := engine.Images{Type: batch.Float32, Planar: true}
		images.Augment = augment.List{augment.RandAugment{}, augment.RandomErasing{Noise: true}}
		cfg := engine.Config{Images: images, BatchSize: 4, Order: "sequential", Seed: seed}
		for b, err := range openPath(t, path, cfg).Epoch(t.Context(), epoch, skip) {
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, b.Column("photo").Data...)
		}
		return all
	}
	whole := pixels(1, 3, 0)
	if !bytes.Equal(pixels(1, 3, 1), whole[len(whole)/3:]) {
		t.Error("the resumed epoch differs")
	}
	if bytes.Equal(pixels(2, 3, 0), whole) || bytes.Equal(pixels(1, 4, 0), whole) {
		t.Error("another seed or epoch gives the same pixels")
	}
}

// Color jitter is applied independently to each image column. It doesn't change the mask column or the mask's random
// crop.
func TestColorJitterIsIndependentPerColumn(t *testing.T) {
	columns := []batch.Column{gradientImages(t, "left", 7, 20, 16), gradientImages(t, "right", 7, 20, 16), grayImages(t, "mask", 7, 20, 16)}
	both := func(own engine.Images) engine.Images {
		return engine.Images{Columns: optionsByColumn{"left": own, "right": own, "mask": maskOptions}}
	}
	plain, _ := decodeEpoch(t, both(randomCropAndFlip), columns...)
	augmented := randomCropAndFlip
	augmented.Augment = colorAugmentations
	got, said := decodeEpoch(t, both(augmented), columns...)
	if bytes.Equal(got["left"], plain["left"]) || bytes.Equal(got["left"], got["right"]) {
		t.Error("color jitter left an image unchanged, or changed both columns identically")
	}
	if !bytes.Equal(got["mask"], plain["mask"]) || said != nil {
		t.Errorf("the mask has changed, or there are warnings: %q", said)
	}
}

// A geometric augmentation causes a warning if it would misalign an image with another column, here a thumbnail that
// can be recognized only from its values.
func TestAugmentWarnsAboutMisalignedColumns(t *testing.T) {
	_, said := decodeEpoch(t, engine.Images{Augment: geometricAugmentations}, gradientImages(t, "photo", 1, 4, 4), gradientImages(t, "small", 1, 2, 2))
	if len(said) != 1 || !strings.Contains(said[0], "small") {
		t.Errorf("warnings = %q, want one that names the column", said)
	}
}

// grayImages returns a column of n identical grayscale PNG images with increasing pixel values.
func grayImages(t *testing.T, name string, n, width, height int) batch.Column {
	m := image.NewGray(image.Rect(0, 0, width, height))
	for i := range m.Pix {
		m.Pix[i] = byte(i)
	}
	var file bytes.Buffer
	if err := png.Encode(&file, m); err != nil {
		t.Fatal(err)
	}
	return batch.Ragged(name, slices.Repeat([][]byte{file.Bytes()}, n))
}

func TestAugmentRejectsInvalidOptions(t *testing.T) {
	type options = engine.Images
	photo, mask := gradientImages(t, "photo", 2, 4, 4), grayImages(t, "mask", 2, 4, 4)
	boxes := batch.Ragged("bbox", [][]float32{{1, 2, 3, 4}, {1, 2, 3, 4}})
	for _, c := range []struct {
		want   string
		images options
		other  batch.Column
	}{
		{`misalign it with column "mask"`, options{Augment: geometricAugmentations, Columns: optionsByColumn{"mask": maskOptions}}, mask},
		{`misalign it with column "bbox"`, options{Augment: geometricAugmentations}, boxes},
		{`misalign it with column "small"`, options{Augment: geometricAugmentations, Columns: optionsByColumn{"small": {}}}, gradientImages(t, "small", 2, 2, 2)},
		{`"mask" appears to contain segmentation masks`, options{Augment: colorAugmentations}, mask},
		{"Images.Augment cannot be applied to a mask", options{Columns: optionsByColumn{"mask": {Mode: "labels", Augment: colorAugmentations}}}, mask},
		{"the image size; add a final crop", options{Height: 4, Width: 4, Augment: augment.List{augment.CenterCrop{Height: 2, Width: 2}}}, idColumn(2)},
		{"disables decoding", options{Augment: colorAugmentations, Encoded: true}, idColumn(2)},
		{"has no effect", options{Augment: colorAugmentations, Columns: optionsByColumn{"photo": randomCropAndFlip}}, idColumn(2)},
		{"Images.Augment: RandAugment: invalid Bins value 1", options{Augment: augment.List{augment.RandAugment{Bins: new(1)}}}, idColumn(2)},
	} {
		_, err := engine.Open(t.Context(), writeShards(t, photo, c.other), engine.Config{Images: c.images})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Open returned %v, want an error containing %q", err, c.want)
		}
	}
	whole := engine.Config{Images: options{Augment: colorAugmentations}, Options: storage.Options{Whole: true}}
	if _, err := engine.Open(t.Context(), writeShards(t, photo), whole); err == nil || !strings.Contains(err.Error(), "Options.Whole") {
		t.Errorf("Open with Options.Whole returned %v, want an error that names the option", err)
	}
	if _, err := engine.Open(t.Context(), writeShards(t, idColumn(2)), engine.Config{Images: options{Augment: colorAugmentations}}); err == nil || !strings.Contains(err.Error(), "no column contains images") {
		t.Errorf("Open returned %v, want an error that no column contains images", err)
	}
}

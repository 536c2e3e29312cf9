package pipeline

import (
	"cmp"
	"errors"
	"fmt"
	"image"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Images says how to decode image files. By default they become RGB pixels of type uint8. They are
// turned upright as their EXIF data says. Random choices depend only on the seed, the epoch and
// the sample, and after Weighted or Mix on the step. The images of a row that have the same random
// crop and aspect ratio show the same part, in any resolution.
type Images struct {
	// Height and Width are the size of all images. If they are 0, each keeps its size: the column
	// is ragged, and a column such as "image:size" has each height and width.
	Height, Width int
	// Crop chooses the part that is resized: "center" (the default), "random" as torchvision's
	// RandomResizedCrop, or "whole". With "none", an image of another size is an error.
	Crop string
	// Scale and Ratio limit the share of the area and the aspect ratio of a random crop. Each is nil
	// or has two numbers. The defaults are 0.08 to 1, and 3/4 to 4/3.
	Scale, Ratio []float64
	// Resize is the length to which the shorter side is resized before a center crop, such as 256.
	Resize int
	// Flip flips half of the images horizontally.
	Flip bool

	// Planar, Interpolation, Mode, Type, Mean and Std are those of images.Decoder.
	Planar        bool
	Interpolation images.Interpolation
	Mode          images.Mode
	Type          batch.Type
	Mean, Std     []float64

	// Augment runs after the crop and the flip, as images.Decoder.Augment does. Each column has
	// its own random choices. Operations that move pixels, such as RandAugment, are refused if
	// the rows also have masks, coordinates or other images.
	Augment augment.List `json:",omitempty"`

	// Encoded leaves the files in the batches, for a program that decodes them itself.
	Encoded bool
	// Columns replaces all other fields for the columns that it names. It may also name a column of
	// bytes that are image files.
	//
	// A column in the mode images.Labels may have files or arrays. It gets the crop and the flip of
	// the row's photo, and its size unless it has one. Of several other columns of images, the photo
	// is the first that is resized or flipped. Names such as "depth" come last.
	Columns map[string]Images
}

func (im Images) moves() bool { return im.Height > 0 || im.Flip }

func (im Images) changesPixels() bool {
	return im.moves() || im.Mode != "" || im.Type != 0 || len(im.Augment) > 0 || len(im.Columns) > 0
}

// of returns the options of a column.
func (im Images) of(column string) (own Images, named bool) {
	if own, named = im.Columns[column]; !named {
		own = im
	}
	own.Columns = nil
	return own, named
}

// Decoder returns the decoder that a pipeline with this seed uses for columns without options of
// their own.
func (im Images) Decoder(seed uint64) (images.Decoder, error) {
	d, err := im.decoder(seed)
	if err != nil {
		return d, fmt.Errorf("pipeline: %w", err)
	}
	return d, nil
}

// Decoders returns the decoders that a pipeline with this seed uses for a table, by column.
// Columns of the kind "value" have one too, for the images that they may contain.
func (im Images) Decoders(seed uint64, columns []shards.Column) (map[string]images.Decoder, error) {
	if err := im.checkColumns(columns); err != nil {
		return nil, err
	}
	all, photo := map[string]images.Decoder{}, im.photo(columns)
	followed, _ := im.of(photo)
	if _, err := followed.decoder(seed); err != nil { // before a mask gets the blame
		return nil, fmt.Errorf("pipeline: column %q: %w", photo, err)
	}
	for _, c := range columns {
		own, named := im.of(c.Name)
		if own.Encoded || !named && !mayHaveImages(c) {
			continue
		}
		d, err := own.decoder(seed)
		if own.Mode == images.Labels && (photo != "" || followed.moves()) {
			d, err = own.following(followed, seed)
			d.Photo = photo
		}
		if err != nil {
			return nil, fmt.Errorf("pipeline: column %q: %w", c.Name, err)
		}
		d.Column = c.Name
		all[c.Name] = d
	}
	if err := im.checkAugment(columns, all); err != nil {
		return nil, err
	}
	return all, nil
}

func mayHaveImages(c shards.Column) bool { return c.Kind == "image" || c.Kind == "value" }

// checkColumns refuses options that can't have an effect.
func (im Images) checkColumns(columns []shards.Column) error {
	if shared, _ := im.of(""); shared.changesPixels() && !slices.ContainsFunc(columns, mayHaveImages) {
		return fault.Optionf("pipeline: no column has images: leave out Config.Images, Images.Height and Images.Flip, or choose other columns")
	}
	for _, name := range slices.Sorted(maps.Keys(im.Columns)) {
		i := slices.IndexFunc(columns, func(c shards.Column) bool { return c.Name == name })
		if i < 0 {
			return fault.Optionf("pipeline: Config.Images names column %q, which isn't read: there are %v", name, columns)
		}
		c := columns[i]
		if c.Kind == "number" && len(c.Shape) == 1 && im.Columns[name].Mode == images.Labels {
			return fmt.Errorf("pipeline: the masks of column %v are flat lists, without a height and a width: store them as lists of lists or as PNG files, not as a fixed_shape_tensor", c.Field)
		}
		if arrays := len(c.Shape) > 1 || c.Kind == "json"; !mayHaveImages(c) && c.Kind != "binary" && !(arrays && im.Columns[name].Mode == images.Labels) {
			return fault.Optionf("pipeline: Config.Images names column %q, which has no image files: only the mode labels also takes arrays, if they have a height and a width", name)
		}
	}
	return nil
}

// photo returns the name of the column that masks follow, or "".
func (im Images) photo(columns []shards.Column) (name string) {
	best := 0
	for _, c := range columns {
		own, named := im.of(c.Name)
		rank := 1
		if own.moves() {
			rank += 2
		}
		if !spatialName().MatchString(c.Name) {
			rank++
		}
		if files := c.Kind == "image" || named && c.Kind == "binary"; files && own.Mode != images.Labels && !own.Encoded && rank > best {
			name, best = c.Name, rank
		}
	}
	return name
}

// following returns the decoder of a mask that gets the crop and flip of a photo.
func (im Images) following(photo Images, seed uint64) (images.Decoder, error) {
	for _, option := range []struct {
		name    string
		differs bool
	}{
		{"Crop", im.Crop != "" && im.Crop != cmp.Or(photo.Crop, "center")},
		{"Scale", im.Scale != nil && !slices.Equal(im.Scale, photo.Scale)},
		{"Ratio", im.Ratio != nil && !slices.Equal(im.Ratio, photo.Ratio)},
		{"Resize", im.Resize != 0 && im.Resize != photo.Resize},
		{"Flip", im.Flip && !photo.Flip},
		{"Height", im.Height != 0 && (im.Height != photo.Height || im.Width != photo.Width) && (photo.Height == 0 || photo.Resize != 0)},
	} {
		if option.differs {
			return images.Decoder{}, fmt.Errorf("labels are cropped and flipped with their photo, which has another Images.%s: set it only for the photo", option.name)
		}
	}
	im.Crop, im.Scale, im.Ratio, im.Resize, im.Flip = photo.Crop, photo.Scale, photo.Ratio, photo.Resize, photo.Flip
	if im.Height == 0 && im.Width == 0 {
		im.Height, im.Width = photo.Height, photo.Width
	}
	d, err := im.decoder(seed)
	if crop := d.Crop; crop != nil {
		d.Crop = func(epoch, sample int, from, _ image.Point) image.Rectangle {
			return crop(epoch, sample, from, image.Pt(photo.Width, photo.Height))
		}
	}
	return d, err
}

// decoder is Decoder without the name of the package in errors.
func (im Images) decoder(seed uint64) (images.Decoder, error) {
	d := images.Decoder{
		Height: im.Height, Width: im.Width, Resize: im.Resize, Interpolation: im.Interpolation, Upright: true,
		Planar: im.Planar, Mode: im.Mode, Type: im.Type, Mean: im.Mean, Std: im.Std,
	}
	random := func(epoch, sample int) *rand.Rand { return sampler.Rand(seed, epoch, sample) }
	if im.Flip {
		d.Flip = random
	}
	if len(im.Augment) > 0 {
		d.Augment = im.Augment
		d.AugmentRand = random
	}
	var scale, ratio [2]float64
	copy(scale[:], im.Scale)
	copy(ratio[:], im.Ratio)
	switch {
	case im.Height < 0 || im.Width < 0 || (im.Height == 0) != (im.Width == 0):
		return d, fault.Optionf("Images.Height is %d and Images.Width is %d: set both, or neither", im.Height, im.Width)
	case !slices.Contains([]string{"", "center", "random", "whole", "none"}, im.Crop):
		return d, fault.Optionf("Images.Crop is %q: use center or random, whole or none", im.Crop)
	case im.Crop == "random" && im.Height == 0:
		return d, fault.Optionf("Images.Crop is %q, and Images.Height isn't set: set a size, which all crops get", im.Crop)
	case im.Crop != "random" && (im.Scale != nil || im.Ratio != nil):
		return d, fault.Optionf("Images.Scale and Images.Ratio limit a random crop: set Images.Crop to random, or leave them out")
	case im.Scale != nil && !(len(im.Scale) == 2 && 0 <= scale[0] && scale[0] <= scale[1] && 0 < scale[1] && scale[1] <= 1):
		return d, fault.Optionf("Images.Scale is %v: give the least and the largest share of the area, from 0 to 1", im.Scale)
	case im.Ratio != nil && !(len(im.Ratio) == 2 && 0 < ratio[0] && ratio[0] <= ratio[1] && ratio[1] <= math.MaxFloat32):
		return d, fault.Optionf("Images.Ratio is %v: give the least and the largest width/height, above 0", im.Ratio)
	case im.Crop == "random":
		d.Crop = images.RandomWithin(random, scale, ratio)
	case im.Crop == "whole" && im.Height > 0:
		d.Crop = func(_, _ int, from, _ image.Point) image.Rectangle { return image.Rectangle{Max: from} }
	case im.Crop != "none" && im.Height > 0 && im.Resize == 0:
		d.Crop = images.Center(0)
	}
	// The decoder checks the fields that it shares with Images.
	if _, err := decodedFields(d, batch.Field{Name: "image", Type: batch.Uint8, Shape: []int{-1}}); err != nil {
		return d, errors.New(strings.ReplaceAll(strings.TrimPrefix(err.Error(), "images: "), "Decoder.", "Images."))
	}
	return d, nil
}

// decodedFields returns the fields that a decoder makes of one.
func decodedFields(d images.Decoder, f batch.Field) ([]batch.Field, error) {
	d.Column, d.Photo = f.Name, ""
	layout, err := batch.NewLayout([]batch.Field{f}, 0)
	if err == nil {
		layout, err = d.Layout(layout)
	}
	return layout.Fields(), err
}

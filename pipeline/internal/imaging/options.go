package imaging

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
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Options has the fields of pipeline.Images, which documents them. Messages use that public name.
type Options struct {
	Height, Width int
	Crop          string
	Scale, Ratio  []float64
	Resize        int
	Flip          bool
	Planar        bool
	Interpolation images.Interpolation
	Mode          images.Mode
	Type          batch.Type
	Mean, Std     []float64
	Augment       augment.List
	Encoded       bool
	Columns       map[string]Options
}

// moves reports whether the options resize or flip images, which changes the coordinates of pixels.
func (o Options) moves() bool { return o.Height > 0 || o.Flip }

// ChangesPixels reports whether the options ask for another size, mode or type, for a flip or an
// augmentation, or name any column.
func (o Options) ChangesPixels() bool {
	return o.moves() || o.Mode != "" || o.Type != 0 || len(o.Augment) > 0 || len(o.Columns) > 0
}

// forColumn returns the options of a column, and reports whether o.Columns names it.
func (o Options) forColumn(column string) (own Options, named bool) {
	if own, named = o.Columns[column]; !named {
		own = o
	}
	own.Columns = nil
	return own, named
}

// Decoder returns the decoder for the columns that have no options of their own.
func (o Options) Decoder(seed uint64) (images.Decoder, error) {
	d, err := o.decoder(seed)
	if err != nil {
		return d, fmt.Errorf("pipeline: %w", err)
	}
	return d, nil
}

// Decoders returns a decoder for each column that has images or masks. Columns of the kind "value"
// get one too, since their values may contain images.
func (o Options) Decoders(seed uint64, columns []shards.Column) (map[string]images.Decoder, error) {
	if err := o.checkColumns(columns); err != nil {
		return nil, err
	}
	all, photo := map[string]images.Decoder{}, o.photoColumn(columns)
	photoOptions, _ := o.forColumn(photo)
	if _, err := photoOptions.decoder(seed); err != nil { // checked first, so that the error doesn't name a mask
		return nil, fmt.Errorf("pipeline: column %q: %w", photo, err)
	}
	for _, c := range columns {
		own, named := o.forColumn(c.Name)
		if own.Encoded || !named && !mayHaveImages(c) {
			continue
		}
		d, err := own.decoder(seed)
		if own.Mode == images.Labels && (photo != "" || photoOptions.moves()) {
			d, err = own.maskDecoder(photoOptions, seed)
			d.Photo = photo
		}
		if err != nil {
			return nil, fmt.Errorf("pipeline: column %q: %w", c.Name, err)
		}
		d.Column = c.Name
		all[c.Name] = d
	}
	if err := o.checkAugment(columns, all); err != nil {
		return nil, err
	}
	return all, nil
}

func mayHaveImages(c shards.Column) bool { return c.Kind == "image" || c.Kind == "value" }

// checkColumns refuses options that can't have an effect.
func (o Options) checkColumns(columns []shards.Column) error {
	if shared, _ := o.forColumn(""); shared.ChangesPixels() && !slices.ContainsFunc(columns, mayHaveImages) {
		return fault.Optionf("pipeline: image options are set, but no column contains images; remove Config.Images, " +
			"Images.Height and Images.Flip, or select an image column")
	}
	for _, name := range slices.Sorted(maps.Keys(o.Columns)) {
		i := slices.IndexFunc(columns, func(c shards.Column) bool { return c.Name == name })
		if i < 0 {
			return fault.Optionf("pipeline: Config.Images refers to column %q, which is not among the loaded columns %v",
				name, columns)
		}
		c := columns[i]
		if c.Kind == "number" && len(c.Shape) == 1 && o.Columns[name].Mode == images.Labels {
			return fmt.Errorf("pipeline: the masks in column %v are flat lists with no height or width; "+
				"store them as nested lists or PNG files instead of as a fixed_shape_tensor", c.Field)
		}
		if arrays := len(c.Shape) > 1 || c.Kind == "json"; !mayHaveImages(c) && c.Kind != "binary" && !(arrays && o.Columns[name].Mode == images.Labels) {
			return fault.Optionf("pipeline: Config.Images refers to column %q, which does not contain image files; "+
				"arrays are supported only in mode \"labels\", and must have a height and a width", name)
		}
	}
	return nil
}

// checkAugment refuses an Augment that would have no effect, would change a mask, or would move pixels
// that other columns of the row refer to.
func (o Options) checkAugment(columns []shards.Column, decoders map[string]images.Decoder) error {
	sharedIsUsed := false
	for _, c := range columns {
		own, named := o.forColumn(c.Name)
		if len(own.Augment) == 0 || !named && !mayHaveImages(c) {
			continue
		}
		if own.Encoded {
			return fault.Optionf("pipeline: column %q: Images.Augment cannot be combined with Images.Encoded, "+
				"which disables decoding; remove one of the two options", c.Name)
		}
		if !named && len(decoders) > 1 && isTargetImage(c.Name) {
			return fault.Optionf("pipeline: column %q appears to contain segmentation masks, "+
				"which Images.Augment would alter; set separate options for the column in Images.Columns, "+
				"such as mode \"labels\"", c.Name)
		}
		sharedIsUsed = sharedIsUsed || !named
		op := own.Augment.Geometric()
		if op == "" {
			continue
		}
		for _, other := range columns {
			_, decoded := decoders[other.Name]
			if other.Name != c.Name && (decoded || other.Kind == "image" || isSpatial(other)) {
				return fault.Optionf("pipeline: the Images.Augment operation %s moves the pixels of column %q, "+
					"which would misalign it with column %q; remove the operation, or do not load column %[3]q",
					op, c.Name, other.Name)
			}
		}
	}
	if len(o.Augment) > 0 && !sharedIsUsed {
		return fault.Optionf("pipeline: the top-level Images.Augment has no effect because Images.Columns overrides it " +
			"for every image column; set the augmentation in the per-column options instead")
	}
	return nil
}

// photoColumn returns the name of the column that masks follow, or "". It prefers a column that is
// resized or flipped, then one whose name doesn't suggest a mask, and then the first.
func (o Options) photoColumn(columns []shards.Column) (name string) {
	best := 0
	for _, c := range columns {
		own, named := o.forColumn(c.Name)
		score := 1
		if own.moves() {
			score += 2
		}
		if !spatialName().MatchString(c.Name) {
			score++
		}
		if files := c.Kind == "image" || named && c.Kind == "binary"; files && own.Mode != images.Labels && !own.Encoded && score > best {
			name, best = c.Name, score
		}
	}
	return name
}

// maskDecoder returns the decoder of a mask, which gets the crop and the flip of its photo. It fails if
// the mask's own options ask for another crop or flip.
func (o Options) maskDecoder(photo Options, seed uint64) (images.Decoder, error) {
	for _, option := range []struct {
		name    string
		differs bool
	}{
		{"Crop", o.Crop != "" && o.Crop != cmp.Or(photo.Crop, "center")},
		{"Scale", o.Scale != nil && !slices.Equal(o.Scale, photo.Scale)},
		{"Ratio", o.Ratio != nil && !slices.Equal(o.Ratio, photo.Ratio)},
		{"Resize", o.Resize != 0 && o.Resize != photo.Resize},
		{"Flip", o.Flip && !photo.Flip},
		{"Height", o.Height != 0 && (o.Height != photo.Height || o.Width != photo.Width) && (photo.Height == 0 || photo.Resize != 0)},
	} {
		if option.differs {
			return images.Decoder{}, fmt.Errorf("Images.%s differs between the mask and its image; "+
				"set the option only for the image, because masks are cropped and flipped along with it", option.name)
		}
	}
	o.Crop, o.Scale, o.Ratio = photo.Crop, photo.Scale, photo.Ratio
	o.Resize = photo.Resize
	o.Flip = photo.Flip
	if o.Height == 0 && o.Width == 0 {
		o.Height, o.Width = photo.Height, photo.Width
	}
	d, err := o.decoder(seed)
	if crop := d.Crop; crop != nil { // the crop depends on the target size, so use the photo's
		d.Crop = func(epoch, sample int, from, _ image.Point) image.Rectangle {
			return crop(epoch, sample, from, image.Pt(photo.Width, photo.Height))
		}
	}
	return d, err
}

// decoder is Decoder without the name of the package in errors.
func (o Options) decoder(seed uint64) (images.Decoder, error) {
	d := images.Decoder{
		Height: o.Height, Width: o.Width, Resize: o.Resize, Interpolation: o.Interpolation, Upright: true,
		Planar: o.Planar, Mode: o.Mode, Type: o.Type, Mean: o.Mean, Std: o.Std,
	}
	random := func(epoch, sample int) *rand.Rand { return sampler.Rand(seed, epoch, sample) }
	if o.Flip {
		d.Flip = random
	}
	if len(o.Augment) > 0 {
		d.Augment = o.Augment
		d.AugmentRand = random
	}
	var scale, ratio [2]float64
	copy(scale[:], o.Scale)
	copy(ratio[:], o.Ratio)
	switch {
	case o.Height < 0 || o.Width < 0 || (o.Height == 0) != (o.Width == 0):
		return d, fault.Optionf("invalid image size (Images.Height %d, Images.Width %d): both must be positive, "+
			"or both must be unset", o.Height, o.Width)
	case !slices.Contains([]string{"", "center", "random", "whole", "none"}, o.Crop):
		return d, fault.Optionf("invalid Images.Crop %q: must be center, random, whole or none", o.Crop)
	case o.Crop == "random" && o.Height == 0:
		return d, fault.Optionf("Images.Crop %q requires an output size, but Images.Height is not set", o.Crop)
	case o.Crop != "random" && (o.Scale != nil || o.Ratio != nil):
		return d, fault.Optionf("Images.Scale and Images.Ratio apply only to random crops; set Images.Crop to random, " +
			"or remove them")
	case o.Scale != nil && !(len(o.Scale) == 2 && 0 <= scale[0] && scale[0] <= scale[1] && 0 < scale[1] && scale[1] <= 1):
		return d, fault.Optionf("invalid Images.Scale %v: must be the minimum and maximum fraction of the image area, "+
			"between 0 and 1", o.Scale)
	case o.Ratio != nil && !(len(o.Ratio) == 2 && 0 < ratio[0] && ratio[0] <= ratio[1] && ratio[1] <= math.MaxFloat32):
		return d, fault.Optionf("invalid Images.Ratio %v: must be the minimum and maximum aspect ratio (width/height), "+
			"both greater than 0", o.Ratio)
	case o.Crop == "random":
		d.Crop = images.RandomWithin(random, scale, ratio)
	case o.Crop == "whole" && o.Height > 0:
		d.Crop = func(_, _ int, from, _ image.Point) image.Rectangle { return image.Rectangle{Max: from} }
	case o.Crop != "none" && o.Height > 0 && o.Resize == 0:
		d.Crop = images.Center(0)
	}
	// The decoder checks the fields that it shares with Images.
	if _, err := decodedFields(d, batch.Field{Name: "image", Type: batch.Uint8, Shape: []int{-1}}); err != nil {
		return d, errors.New(strings.ReplaceAll(strings.TrimPrefix(err.Error(), "images: "), "Decoder.", "Images."))
	}
	return d, nil
}

// decodedFields returns the fields that a decoder makes from the field f: the pixels, and the sizes if
// the images keep theirs.
func decodedFields(d images.Decoder, f batch.Field) ([]batch.Field, error) {
	d.Column, d.Photo = f.Name, ""
	layout, err := batch.NewLayout([]batch.Field{f}, 0)
	if err == nil {
		layout, err = d.Layout(layout)
	}
	return layout.Fields(), err
}

func augments(d images.Decoder) bool { return len(d.Augment) > 0 }

func anyDecoder(decoders map[string]images.Decoder, does func(images.Decoder) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(decoders)), does)
}

func resizes(d images.Decoder) bool { return d.Crop != nil || d.Resize > 0 }

// moves reports whether a decoder changes the coordinates of pixels.
func moves(d images.Decoder) bool { return resizes(d) || d.Flip != nil || d.Augment.Geometric() != "" }

// interpolates reports whether a decoder mixes neighboring pixels, which spoils class numbers.
func interpolates(d images.Decoder) bool { return resizes(d) && d.Interpolation != images.Nearest }

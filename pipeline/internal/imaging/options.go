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

// This file validates the image options, and turns them into a decoder for each column. One column is the
// row's primary image. A column in mode "labels" is a segmentation mask, and gets the primary image's crop and
// flip.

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

// ChangesPixels reports whether the options resize, flip, convert or augment images, or have per-column entries.
func (o Options) ChangesPixels() bool {
	converts := o.Mode != "" || o.Type != 0
	transforms := o.moves() || len(o.Augment) > 0
	return converts || transforms || len(o.Columns) > 0
}

// forColumn returns the column's entry in o.Columns, and true. Without one, it returns the shared options.
func (o Options) forColumn(column string) (options Options, hasOwnOptions bool) {
	options, hasOwnOptions = o.Columns[column]
	if !hasOwnOptions {
		options = o
	}
	options.Columns = nil
	return options, hasOwnOptions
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
	all := map[string]images.Decoder{}
	primary := o.primaryColumn(columns)
	primaryOptions, _ := o.forColumn(primary)
	// Masks inherit these options. Validate them first, so that an error names the column that sets them.
	if _, err := primaryOptions.decoder(seed); err != nil {
		return nil, fmt.Errorf("pipeline: column %q: %w", primary, err)
	}
	for _, c := range columns {
		options, hasOwnOptions := o.forColumn(c.Name)
		applies := hasOwnOptions || mayHaveImages(c)
		if !applies || options.Encoded {
			continue
		}
		var d images.Decoder
		var err error
		// A mask inherits the size, crop and flip of the primary image. If there is no such image, primaryOptions
		// are the shared options, and the mask inherits from those if they resize or flip.
		inheritsGeometry := primary != "" || primaryOptions.moves()
		if options.Mode == images.Labels && inheritsGeometry {
			d, err = options.maskDecoder(primaryOptions, seed)
			d.Photo = primary // the column of the image that the mask belongs to
		} else {
			d, err = options.decoder(seed)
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

// checkColumns returns an error for options that cannot apply to the columns.
func (o Options) checkColumns(columns []shards.Column) error {
	shared, _ := o.forColumn("")
	if shared.ChangesPixels() && !slices.ContainsFunc(columns, mayHaveImages) {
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
		isMask := o.Columns[name].Mode == images.Labels
		isFlatList := c.Kind == "number" && len(c.Shape) == 1
		if isMask && isFlatList {
			return fmt.Errorf("pipeline: the segmentation masks in column %v are flat lists with no height or width; "+
				"store them as nested lists or PNG files instead of as a fixed_shape_tensor", c.Field)
		}
		hasFiles := mayHaveImages(c) || c.Kind == "binary"
		hasArrays := len(c.Shape) > 1 || c.Kind == "json"
		isArrayMask := isMask && hasArrays
		if !hasFiles && !isArrayMask {
			return fault.Optionf("pipeline: Config.Images refers to column %q, which does not contain image files; "+
				"to load arrays as segmentation masks, use mode \"labels\" and arrays that have a height and a width", name)
		}
	}
	return nil
}

// checkAugment rejects an Augment that would have no effect, would change a mask, or would move pixels
// that other columns of the row refer to.
func (o Options) checkAugment(columns []shards.Column, decoders map[string]images.Decoder) error {
	sharedIsUsed := false // whether any column uses the top-level Augment
	for _, c := range columns {
		options, hasOwnOptions := o.forColumn(c.Name)
		applies := hasOwnOptions || mayHaveImages(c)
		if !applies || len(options.Augment) == 0 {
			continue
		}
		if options.Encoded {
			return fault.Optionf("pipeline: column %q: Images.Augment cannot be combined with Images.Encoded, "+
				"which disables decoding; remove one of the two options", c.Name)
		}
		looksLikeMask := len(decoders) > 1 && isTargetImage(c.Name)
		if looksLikeMask && !hasOwnOptions {
			return fault.Optionf("pipeline: column %q appears to contain segmentation masks, "+
				"which Images.Augment would alter; set separate options for the column in Images.Columns, "+
				"such as mode \"labels\"", c.Name)
		}
		sharedIsUsed = sharedIsUsed || !hasOwnOptions
		op := options.Augment.Geometric() // the name of an operation that moves pixels, if there is one
		if op == "" {
			continue
		}
		for _, other := range columns {
			_, decoded := decoders[other.Name]
			refersToPixels := decoded || other.Kind == "image" || isSpatial(other)
			if other.Name != c.Name && refersToPixels {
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

// primaryColumn returns the name of the column that masks follow, or "". It prefers a column that is
// resized or flipped, then one whose name doesn't suggest a mask, and then the first.
func (o Options) primaryColumn(columns []shards.Column) (name string) {
	best := 0
	for _, c := range columns {
		options, hasOwnOptions := o.forColumn(c.Name)
		isNamedBinary := hasOwnOptions && c.Kind == "binary"
		hasFiles := c.Kind == "image" || isNamedBinary
		decodesAsImage := options.Mode != images.Labels && !options.Encoded
		if !hasFiles || !decodesAsImage {
			continue
		}
		score := 1
		if options.moves() {
			score += 2
		}
		if !isNamedLikeMask(c.Name) {
			score++
		}
		if score > best {
			name, best = c.Name, score
		}
	}
	return name
}

// maskDecoder returns the decoder of a mask, which gets the crop and the flip of the primary image. It returns
// an error if the mask's own options conflict with those.
func (o Options) maskDecoder(primary Options, seed uint64) (images.Decoder, error) {
	// A mask may have a different output size than its image, but only if the image's crop is scaled directly to
	// an output size, without Resize. The same crop can then be scaled to the mask's size.
	sizeDiffers := o.Height != 0 && (o.Height != primary.Height || o.Width != primary.Width)
	cropIsScalable := primary.Height != 0 && primary.Resize == 0
	for _, option := range []struct {
		name    string
		differs bool
	}{
		{"Crop", o.Crop != "" && o.Crop != cmp.Or(primary.Crop, "center")},
		{"Scale", o.Scale != nil && !slices.Equal(o.Scale, primary.Scale)},
		{"Ratio", o.Ratio != nil && !slices.Equal(o.Ratio, primary.Ratio)},
		{"Resize", o.Resize != 0 && o.Resize != primary.Resize},
		{"Flip", o.Flip && !primary.Flip},
		{"Height", sizeDiffers && !cropIsScalable},
	} {
		if option.differs {
			return images.Decoder{}, fmt.Errorf("the option Images.%s differs between the mask and its image; "+
				"set it only for the image, because masks are cropped and flipped along with it", option.name)
		}
	}
	o.Crop, o.Scale, o.Ratio = primary.Crop, primary.Scale, primary.Ratio
	o.Resize = primary.Resize
	o.Flip = primary.Flip
	if o.Height == 0 && o.Width == 0 {
		o.Height, o.Width = primary.Height, primary.Width
	}
	d, err := o.decoder(seed)
	if crop := d.Crop; crop != nil {
		// A crop depends on the output size. Pass the primary image's, so that the mask gets the same region.
		d.Crop = func(epoch, sample int, from, _ image.Point) image.Rectangle {
			return crop(epoch, sample, from, image.Pt(primary.Width, primary.Height))
		}
	}
	return d, err
}

// decoder is like Decoder, but does not add the package prefix to errors.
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
	if err := o.checkSizeAndCrop(); err != nil {
		return d, err
	}
	var scale, ratio [2]float64
	copy(scale[:], o.Scale)
	copy(ratio[:], o.Ratio)
	switch {
	case o.Crop == "random":
		d.Crop = images.RandomWithin(random, scale, ratio)
	case o.Crop == "whole" && o.Height > 0:
		d.Crop = func(_, _ int, from, _ image.Point) image.Rectangle { return image.Rectangle{Max: from} }
	case o.Crop != "none" && o.Height > 0 && o.Resize == 0:
		// This is "center", the default: the largest centered region that has the output's aspect ratio.
		d.Crop = images.Center(0)
	}
	// Let the decoder validate the remaining options, and rewrite its error to use the public option names.
	if _, err := decodedFields(d, batch.Field{Name: "image", Type: batch.Uint8, Shape: []int{-1}}); err != nil {
		message := strings.TrimPrefix(err.Error(), "images: ")
		return d, errors.New(strings.ReplaceAll(message, "Decoder.", "Images."))
	}
	return d, nil
}

// checkSizeAndCrop returns an error if the output size or the crop options are invalid.
func (o Options) checkSizeAndCrop() error {
	hasSize := o.Height > 0 && o.Width > 0
	hasNoSize := o.Height == 0 && o.Width == 0
	switch {
	case !hasSize && !hasNoSize:
		return fault.Optionf("invalid image size (Images.Height %d, Images.Width %d): both must be positive, "+
			"or both must be unset", o.Height, o.Width)
	case !slices.Contains([]string{"", "center", "random", "whole", "none"}, o.Crop):
		return fault.Optionf("invalid Images.Crop %q: must be center, random, whole or none", o.Crop)
	case o.Crop == "random" && o.Height == 0:
		return fault.Optionf("Images.Crop %q requires an output size, but Images.Height is not set", o.Crop)
	case o.Crop != "random" && (o.Scale != nil || o.Ratio != nil):
		return fault.Optionf("Images.Scale and Images.Ratio apply only to random crops; set Images.Crop to random, " +
			"or remove them")
	case o.Scale != nil && !isValidScale(o.Scale):
		return fault.Optionf("invalid Images.Scale %v: must be the minimum and maximum fraction of the image area, "+
			"between 0 and 1", o.Scale)
	case o.Ratio != nil && !isValidRatio(o.Ratio):
		return fault.Optionf("invalid Images.Ratio %v: must be the minimum and maximum aspect ratio (width/height), "+
			"both greater than 0", o.Ratio)
	}
	return nil
}

// isValidScale reports whether scale is a range of area fractions that allows a non-empty crop.
func isValidScale(scale []float64) bool { return isRange(scale, 1) && scale[1] > 0 }

// isValidRatio reports whether ratio is a range of positive aspect ratios.
func isValidRatio(ratio []float64) bool { return isRange(ratio, math.MaxFloat32) && ratio[0] > 0 }

// isRange reports whether bounds is a minimum and a maximum between 0 and limit.
func isRange(bounds []float64, limit float64) bool {
	if len(bounds) != 2 {
		return false
	}
	return 0 <= bounds[0] && bounds[0] <= bounds[1] && bounds[1] <= limit
}

// decodedFields returns the fields that a decoder makes from the field f: the pixels and, if the images are
// not resized, their sizes.
func decodedFields(d images.Decoder, f batch.Field) ([]batch.Field, error) {
	d.Column = f.Name
	d.Photo = "" // a mask's decoder names its image's column here, but the layout below has only f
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

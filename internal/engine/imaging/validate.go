package imaging

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file rejects image options that are invalid, or that do not match the columns. A column in mode "labels" is
// a segmentation mask.

// checkSizeAndCrop returns an error if the output size or the crop options are invalid.
func (o Images) checkSizeAndCrop() error {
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

// isRange reports whether bounds is a pair [low, high] with 0 <= low <= high <= limit.
func isRange(bounds []float64, limit float64) bool {
	if len(bounds) != 2 {
		return false
	}
	return 0 <= bounds[0] && bounds[0] <= bounds[1] && bounds[1] <= limit
}

// checkColumns returns an error if the image options refer to a missing column, or to data that cannot be decoded as
// images.
func (o Images) checkColumns(columns []storage.Column) error {
	topLevel, _ := o.forColumn("") // o without its per-column options
	if topLevel.ChangesPixels() && !slices.ContainsFunc(columns, mayHaveImages) {
		// The columns of a tar archive are named after the extensions of its files.
		if slices.ContainsFunc(columns, func(c storage.Column) bool { return strings.EqualFold(c.Name, "heic") }) {
			return errors.New("pipeline: cannot apply the image options because HEIC photos are not supported; convert them to JPEG")
		}
		return fault.Optionf("pipeline: cannot apply the image options because no column contains images; remove Config.Images, " +
			"Images.Height and Images.Flip, or select an image column")
	}
	for _, name := range slices.Sorted(maps.Keys(o.Columns)) {
		i := slices.IndexFunc(columns, func(c storage.Column) bool { return c.Name == name })
		if i < 0 {
			return fault.Optionf("pipeline: Config.Images refers to column %q, which is not among the loaded columns %v",
				name, columns)
		}
		if err := o.Columns[name].checkColumnType(columns[i]); err != nil {
			return err
		}
	}
	return nil
}

// checkColumnType returns an error if column c cannot be decoded as images or masks with the options o.
func (o Images) checkColumnType(c storage.Column) error {
	isMask := o.Mode == images.Labels
	isFlatList := c.Kind == "number" && len(c.Shape) == 1
	if isMask && isFlatList {
		return fmt.Errorf("pipeline: the segmentation masks in column %v are flat lists with no height or width; "+
			"store them as nested lists or PNG files", c.Field)
	}
	mayHaveFiles := mayHaveImages(c) || c.Kind == "binary"
	hasArrays := len(c.Shape) > 1 || c.Kind == "json"
	isArrayMask := isMask && hasArrays
	if !mayHaveFiles && !isArrayMask {
		return fault.Optionf("pipeline: Config.Images refers to column %q, which does not contain image files; "+
			"remove the column from that option, or set its mode to \"labels\" to load 2-D arrays as segmentation masks", c.Name)
	}
	return nil
}

// checkAugment returns an error if the configured augmentations would have no effect, alter a segmentation mask, or
// misalign an image with other columns. decoders contains an entry for each column that is decoded as images.
func (o Images) checkAugment(columns []storage.Column, decoders map[string]images.Decoder) error {
	topLevelIsUsed := false // whether any column uses the top-level Augment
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
		// A column may contain masks although the user hasn't set mode "labels". Suspect that if there are several
		// image columns, and this one's name suggests a prediction target.
		looksLikeMask := len(decoders) > 1 && isTargetImage(c.Name)
		if looksLikeMask && !hasOwnOptions {
			return fault.Optionf("pipeline: column %q appears to contain segmentation masks, "+
				"which Images.Augment would alter; set separate options for the column in Images.Columns, "+
				"such as mode \"labels\"", c.Name)
		}
		topLevelIsUsed = topLevelIsUsed || !hasOwnOptions
		if op := options.Augment.Geometric(); op != "" { // the name of an operation that moves pixels
			if err := checkKeepsAlignment(c.Name, op, columns, decoders); err != nil {
				return err
			}
		}
	}
	if len(o.Augment) > 0 && !topLevelIsUsed {
		return fault.Optionf("pipeline: Images.Augment has no effect because every image column has its own options, " +
			"which override it; move the augmentation into the options of each column")
	}
	return nil
}

// checkKeepsAlignment returns an error if applying the geometric augmentation op to the given column could misalign
// it with another column, such as a second image or a list of bounding boxes.
func checkKeepsAlignment(column, op string, columns []storage.Column, decoders map[string]images.Decoder) error {
	for _, other := range columns {
		_, decoded := decoders[other.Name]
		refersToPixels := decoded || other.Kind == "image" || looksLikeAnnotation(other)
		if other.Name != column && refersToPixels {
			return fault.Optionf("pipeline: the Images.Augment operation %s moves the pixels of column %q, "+
				"which would misalign it with column %q; remove the operation, or do not load column %[3]q",
				op, column, other.Name)
		}
	}
	return nil
}

package imaging

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/images/imagekind"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file handles the segmentation masks for which the user has not set mode "labels".
//
// A mask's pixels are class IDs. Converting them to RGB or interpolating them changes the IDs, which silently
// corrupts training. So a column is decoded as labels if its name says that it is a mask, it has no mode, and its
// images have one channel. Weaker signs, such as the channels alone, only cause a warning.

// mayBeLabels reports whether d's column is decoded as labels if its images have one channel.
func mayBeLabels(c storage.Column, d images.Decoder) bool {
	return c.Kind == "image" && d.Mode == "" && imagekind.NamesMask(c.Name)
}

// asLabels returns a decoder with the geometry of d that keeps the values of a mask. own has the column's own options,
// if any. Unlike a mask in mode "labels", it may have a different resolution than its image, like any second image.
func asLabels(d images.Decoder, own Images) images.Decoder {
	d.Mode, d.Interpolation, d.Planar = images.Labels, "", false
	d.Mean, d.Std, d.Augment = nil, nil, nil
	if d.Type = own.Type; d.Type == batch.Float16 || d.Type == batch.BFloat16 { // these cannot hold every class ID
		d.Type = batch.Int64
	}
	return d
}

// withMasksFollowingImage returns options in which the masks without an entry in o.Columns get the size, crop and flip
// of the primary image's entry. The top-level options would leave them behind.
func (o Images) withMasksFollowingImage(columns []storage.Column) Images {
	primary, hasOwnOptions := o.Columns[o.primaryColumn(columns)]
	if !hasOwnOptions || !primary.movesPixels() {
		return o
	}
	followers := map[string]Images{}
	for _, c := range columns {
		mask, hasOwnOptions := o.forColumn(c.Name)
		if hasOwnOptions || c.Kind != "image" || !imagekind.NamesMask(c.Name) {
			continue
		}
		mask.Height, mask.Width, mask.Resize, mask.Flip = primary.Height, primary.Width, primary.Resize, primary.Flip
		mask.Crop, mask.Scale, mask.Ratio = primary.Crop, primary.Scale, primary.Ratio
		mask.Interpolation = images.Nearest
		followers[c.Name] = mask
	}
	o.followers = followers
	return o
}

// isNamedLikeMask reports whether a column's name contains a word such as "mask", "seg" or "depth".
func isNamedLikeMask(column string) bool { return spatialName().MatchString(column) }

// warnAboutUndecodedMasks warns if the image options may alter or misalign a column that is named like a mask.
// columnOptions contains the options that the user has set for individual columns.
//
// This check is for storage.Options.Whole, with which the program receives the image files and decodes them itself.
// Where the answer depends on the number of channels, it is left to the returned function, which inspects one row.
func warnAboutUndecodedMasks(
	columns []storage.Column, decoders map[string]images.Decoder, columnOptions map[string]Images, warnings *columnWarnings,
) func(files *batch.Batch) {
	warn := func(column string) {
		warnings.warn(column, fmt.Sprintf("column %q appears to contain segmentation masks, "+
			"but the image options may alter its class IDs or misalign it with the image; %s", column, labelsAdvice))
	}
	var undecided []string
	for _, c := range columns {
		d := decoders[c.Name]
		looksLikeMask := c.Kind == "image" && isNamedLikeMask(c.Name)
		if !looksLikeMask || d.Mode == images.Labels {
			continue
		}
		widerThanUint8 := d.Type.Size() > 1
		changesFormat := d.Mode != "" || d.Planar || widerThanUint8
		// With per-column options, a mask and its image may have different crop settings.
		mayCropDifferently := len(columnOptions) > 0
		mayAlter := changesFormat || d.Interpolation != "" || mayCropDifferently
		switch {
		case !mayAlter || maskWarningSuppressed(d, columnOptions):
		case mayBeLabels(c, d):
			undecided = append(undecided, c.Name)
		default:
			warn(c.Name)
		}
	}
	return func(files *batch.Batch) {
		for _, column := range undecided {
			for _, each := range appendImages(nil, column, files.Column(column).Row(0).Data, 0) {
				if !imagekind.HasOneChannel(each.file) {
					warn(column)
				}
			}
		}
	}
}

// maskWarningSuppressed reports whether the user has opted out of the "looks like a segmentation mask" warning by
// setting a color mode for d's column. The opt-out is ignored if resizing would blend the mask's class IDs.
func maskWarningSuppressed(d images.Decoder, columnOptions map[string]Images) bool {
	hasOwnMode := columnOptions[d.Column].Mode != ""
	// A depth map is named like a mask, but contains no class IDs.
	hasClasses := isNamedLikeMask(d.Column) && !strings.Contains(strings.ToLower(d.Column), "depth")
	spoilsClasses := hasClasses && interpolates(d)
	return hasOwnMode && !spoilsClasses
}

// newMaskCheck returns a function that inspects the first row of a batch, and warns if a column looks like a
// segmentation mask but is decoded as an ordinary image. decoders lists the ordinary image columns. The function does
// nothing unless there are at least two, because a mask always accompanies an image.
func newMaskCheck(decoders []images.Decoder, columnOptions map[string]Images, warnings *columnWarnings) func(files *batch.Batch) {
	return func(files *batch.Batch) {
		if len(decoders) < 2 || len(files.Samples) == 0 {
			return
		}
		oneChannel := make([]bool, len(decoders))
		for i, d := range decoders {
			oneChannel[i] = isGrayOrPalette(files.Column(d.Column).Row(0).Data)
		}
		anyNamedLikeMask := slices.ContainsFunc(decoders, func(d images.Decoder) bool { return isNamedLikeMask(d.Column) })
		for i, d := range decoders {
			if maskWarningSuppressed(d, columnOptions) {
				continue
			}
			if channelsSuggestMask(i, oneChannel, anyNamedLikeMask) || mayCorruptMask(d, oneChannel[i], columnOptions) {
				warnings.warn(d.Column, fmt.Sprintf("column %q appears to contain segmentation masks, but is being %s, "+
					"which can alter the class IDs; %s", d.Column, describeConversion(d), labelsAdvice))
			}
		}
	}
}

// channelsSuggestMask guesses from channel counts whether image column i is a segmentation mask. oneChannel marks the
// single-channel columns, which count as masks if there is also a color column. Without one, all but the first count
// as masks, unless a column name already identifies the mask (anyNamedLikeMask).
func channelsSuggestMask(i int, oneChannel []bool, anyNamedLikeMask bool) bool {
	if !oneChannel[i] {
		return false
	}
	if slices.Contains(oneChannel, false) { // a color column is the image
		return true
	}
	// All columns have one channel. Unless a name identifies the mask, assume that the first column is the image.
	return i > 0 && !anyNamedLikeMask
}

// mayCorruptMask reports whether d's column is named like a segmentation mask, and decoding could alter its class IDs
// or misalign it with its image.
func mayCorruptMask(d images.Decoder, hasOneChannel bool, columnOptions map[string]Images) bool {
	mayCropDifferently := len(columnOptions) > 0 // per-column options can set different crops
	mayAlter := hasOneChannel || interpolates(d) || mayCropDifferently
	return mayAlter && isNamedLikeMask(d.Column)
}

// describeConversion describes what a decoder does to the pixels, for a warning.
func describeConversion(d images.Decoder) string {
	change := "converted to " + strings.ToUpper(string(cmp.Or(d.Mode, images.RGB)))
	if interpolates(d) {
		change += " and resized with interpolation"
	}
	return change
}

// isGrayOrPalette reports whether an image file has one channel, as masks do. It returns false for all JPEG files,
// since even gray ones are almost never masks, and for files whose header it cannot read.
func isGrayOrPalette(file []byte) bool {
	return !(rowImage{file: file}).isJPEG() && imagekind.HasOneChannel(file)
}

package imaging

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"image/color"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// This file warns if a segmentation mask is decoded like a photo. It changes no pixel.
//
// A mask's pixels are class numbers. Converting them to RGB or interpolating them gives other numbers, and
// training goes wrong without an error. The mode "labels" keeps the numbers, and crops the mask like its
// photo. So the checks here look for columns that seem to be masks, but have another mode.

// warnOfWholeRowMasks checks the columns of a program that decodes the images itself
// (shards.Options.Whole). Only their names tell which are masks. If all columns have the same options,
// and these only crop and flip, a mask keeps its numbers and lines up with its photo. Any other option
// causes a warning.
func warnOfWholeRowMasks(columns []shards.Column, decoders map[string]images.Decoder, byColumn map[string]Options, warnings *columnWarnings) {
	for _, c := range columns {
		d := decoders[c.Name]
		mayAlter := len(byColumn) > 0 || d.Mode != "" || d.Planar || d.Type.Size() > 1 || d.Interpolation != ""
		if c.Kind == "image" && mayAlter && spatialName().MatchString(c.Name) && d.Mode != images.Labels && !modeIsDeliberate(d, byColumn) {
			warnings.warn(c.Name, fmt.Sprintf("column %q appears to contain segmentation masks, "+
				"but the image options may alter its class IDs or misalign it with the image; %s", c.Name, asLabels))
		}
	}
}

// modeIsDeliberate reports whether the user chose a mode for this very column, and so needs no warning.
// It returns false if the column is named like a mask and is interpolated, since that spoils class numbers
// in any mode. Depth maps hold no classes, so they may be interpolated.
func modeIsDeliberate(d images.Decoder, byColumn map[string]Options) bool {
	hasClasses := spatialName().MatchString(d.Column) && !strings.Contains(strings.ToLower(d.Column), "depth")
	return byColumn[d.Column].Mode != "" && !(hasClasses && interpolates(d))
}

// newMaskCheck returns a function that checks the first row of a batch of image files. decoders has the
// columns whose mode isn't "labels". A mask needs a photo, so a single column is never reported. Of
// several, the function warns of a column in two cases:
//
//   - Its file has one channel, and another column seems to be the photo. That is a column whose file
//     doesn't have one channel. If no column is named like a mask, it may also be the first column.
//   - It is named like a mask, and it has one channel, or is interpolated, or some column has options of
//     its own.
func newMaskCheck(decoders []images.Decoder, byColumn map[string]Options, warnings *columnWarnings) func(files *batch.Batch) {
	return func(files *batch.Batch) {
		if len(decoders) < 2 || len(files.Samples) == 0 {
			return
		}
		oneChannel := make([]bool, len(decoders))
		for i, d := range decoders {
			oneChannel[i] = isGrayOrPalette(files.Column(d.Column).Row(0).Data)
		}
		anyNamed := slices.ContainsFunc(decoders, func(d images.Decoder) bool { return spatialName().MatchString(d.Column) })
		for i, d := range decoders {
			if modeIsDeliberate(d, byColumn) {
				continue
			}
			resized := interpolates(d)
			change := "converted to " + strings.ToUpper(string(cmp.Or(d.Mode, images.RGB)))
			if resized {
				change += " and resized with interpolation"
			}
			besidePhoto := slices.Contains(oneChannel, false) || i > 0 && !anyNamed
			byPixels := oneChannel[i] && besidePhoto
			byName := spatialName().MatchString(d.Column) && (oneChannel[i] || resized || len(byColumn) > 0)
			if byPixels || byName {
				warnings.warn(d.Column, fmt.Sprintf("column %q appears to contain segmentation masks, but is being %s, "+
					"which can alter the class IDs; %s", d.Column, change, asLabels))
			}
		}
	}
}

// isGrayOrPalette reports whether an image file has one channel, as masks do. It returns false for a gray
// JPEG file, which is almost always a photo.
func isGrayOrPalette(file []byte) bool {
	if bytes.HasPrefix(file, []byte("P5")) || bytes.HasPrefix(file, []byte("P4")) || bytes.HasPrefix(file, []byte("GIF8")) {
		return true
	}
	header, format, err := image.DecodeConfig(bytes.NewReader(file))
	_, palette := header.ColorModel.(color.Palette)
	return err == nil && format != "jpeg" && (palette || header.ColorModel == color.GrayModel || header.ColorModel == color.Gray16Model)
}

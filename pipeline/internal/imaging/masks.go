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

// warnOfWholeRowMasks warns of columns that look like masks but aren't in the mode labels, if the
// program decodes the images itself (shards.Options.Whole). Such a mask keeps its class numbers and
// lines up with its photo only if both columns have the same options, and these only crop and flip.
func warnOfWholeRowMasks(columns []shards.Column, decoders map[string]images.Decoder, byColumn map[string]Options, warnings *columnWarnings) {
	for _, c := range columns {
		d := decoders[c.Name]
		changed := len(byColumn) > 0 || d.Mode != "" || d.Planar || d.Type.Size() > 1 || d.Interpolation != ""
		if c.Kind == "image" && changed && spatialName().MatchString(c.Name) && d.Mode != images.Labels && !modeIsDeliberate(d, byColumn) {
			warnings.warn(c.Name, fmt.Sprintf("column %q looks like masks, which can lose their class numbers or the crop of their photo: %s", c.Name, asLabels))
		}
	}
}

// modeIsDeliberate reports whether the user has set a mode for the column by name, so that a warning
// would be noise. That doesn't hold if the name suggests class numbers and the decoder interpolates them.
func modeIsDeliberate(d images.Decoder, byColumn map[string]Options) bool {
	classes := spatialName().MatchString(d.Column) && !strings.Contains(strings.ToLower(d.Column), "depth")
	return byColumn[d.Column].Mode != "" && !(classes && interpolates(d))
}

// newMaskCheck returns a function that looks at the first row of a batch of image files. It warns if one
// of the decoders, none of which is in the mode labels, seems to get the masks of another column.
func newMaskCheck(decoders []images.Decoder, byColumn map[string]Options, warnings *columnWarnings) func(files *batch.Batch) {
	var names []string
	for _, d := range decoders {
		names = append(names, d.Column)
	}
	return func(files *batch.Batch) {
		if len(names) < 2 || len(files.Samples) == 0 {
			return
		}
		oneChannel := make([]bool, len(names))
		for i, name := range names {
			oneChannel[i] = isGrayOrPalette(files.Column(name).Row(0).Data)
		}
		anyNamed := slices.ContainsFunc(names, spatialName().MatchString)
		for i, name := range names {
			if modeIsDeliberate(decoders[i], byColumn) {
				continue
			}
			resized, change := interpolates(decoders[i]), "turned to "+strings.ToUpper(string(cmp.Or(decoders[i].Mode, images.RGB)))
			if resized {
				change += " and resized with interpolation"
			}
			besidePhoto := slices.Contains(oneChannel, false) || i > 0 && !anyNamed
			if oneChannel[i] && besidePhoto || spatialName().MatchString(name) && (oneChannel[i] || resized || len(byColumn) > 0) {
				warnings.warn(name, fmt.Sprintf("column %q looks like masks, and is %s, which can change class numbers: %s", name, change, asLabels))
			}
		}
	}
}

// isGrayOrPalette reports whether an image file has one channel, as masks do. A gray JPEG file doesn't
// count: it is almost always a photo.
func isGrayOrPalette(file []byte) bool {
	if bytes.HasPrefix(file, []byte("P5")) || bytes.HasPrefix(file, []byte("P4")) || bytes.HasPrefix(file, []byte("GIF8")) {
		return true
	}
	header, format, err := image.DecodeConfig(bytes.NewReader(file))
	_, palette := header.ColorModel.(color.Palette)
	return err == nil && format != "jpeg" && (palette || header.ColorModel == color.GrayModel || header.ColorModel == color.Gray16Model)
}

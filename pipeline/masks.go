package pipeline

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"image/color"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/lazy"
	"github.com/shardfeed/shardfeed/internal/once"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// spatialName matches the names of columns that usually refer to the pixels of a photo.
var spatialName = lazy.Regexp(`(?i)mask|(^|[._])seg|annotation|label.?map|trimap|depth|box|keypoint|landmark`)

func resizes(d images.Decoder) bool { return d.Crop != nil || d.Resize > 0 }

func moves(d images.Decoder) bool { return resizes(d) || d.Flip != nil || d.Augment.Geometric() != "" }

// asLabels is the advice for a column of masks.
const asLabels = `give the column mode="labels" in Config.Images`

func anyMoves(decoders map[string]images.Decoder) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(decoders)), moves)
}

// columnWarnings gives at most one warning for each column. Several goroutines may use it at once.
type columnWarnings struct {
	to      func(string)
	columns once.Keys
}

func (w *columnWarnings) warn(column, message string) {
	w.columns.Do(column, func() { w.to(message) })
}

func (w *columnWarnings) said(column string) bool { return w.columns.Done(column) }

// warnOfRows warns of mask files in whole rows. They keep their mode and follow their photo only if
// both have the same options, and these just crop and flip.
func warnOfRows(columns []shards.Column, decoders map[string]images.Decoder, own map[string]Images, warnings *columnWarnings) {
	for _, c := range columns {
		d := decoders[c.Name]
		changed := len(own) > 0 || d.Mode != "" || d.Planar || d.Type.Size() > 1 || d.Interpolation != ""
		if c.Kind == "image" && changed && spatialName().MatchString(c.Name) && d.Mode != images.Labels && !intended(d, own) {
			warnings.warn(c.Name, fmt.Sprintf("column %q looks like masks, which can lose their class numbers or the crop of their photo: %s", c.Name, asLabels))
		}
	}
}

// intended reports whether the user has chosen a mode for a column, and it blends no classes.
func intended(d images.Decoder, own map[string]Images) bool {
	classes := spatialName().MatchString(d.Column) && !strings.Contains(strings.ToLower(d.Column), "depth")
	return own[d.Column].Mode != "" && !(classes && blends(d))
}

func blends(d images.Decoder) bool { return resizes(d) && d.Interpolation != images.Nearest }

// maskChecks returns a function for batches of files. It warns if a column of images looks like
// the masks of another one, judging by the first row of each batch.
func maskChecks(decoders []images.Decoder, own map[string]Images, warnings *columnWarnings) func(files *batch.Batch) {
	var names []string
	for _, d := range decoders {
		names = append(names, d.Column)
	}
	return func(files *batch.Batch) {
		if len(names) < 2 || len(files.Samples) == 0 {
			return
		}
		single := make([]bool, len(names))
		for i, name := range names {
			single[i] = isGrayOrPalette(files.Column(name).Row(0).Data)
		}
		anyNamed := slices.ContainsFunc(names, spatialName().MatchString)
		for i, name := range names {
			if intended(decoders[i], own) {
				continue
			}
			resized, change := blends(decoders[i]), "turned to "+strings.ToUpper(string(cmp.Or(decoders[i].Mode, images.RGB)))
			if resized {
				change += " and resized with interpolation"
			}
			besidePhoto := slices.Contains(single, false) || i > 0 && !anyNamed
			if single[i] && besidePhoto || spatialName().MatchString(name) && (single[i] || resized || len(own) > 0) {
				warnings.warn(name, fmt.Sprintf("column %q looks like masks, and is %s, which can change class numbers: %s", name, change, asLabels))
			}
		}
	}
}

// isGrayOrPalette reports whether a file has one channel and is no JPEG file, which are photos.
func isGrayOrPalette(file []byte) bool {
	if bytes.HasPrefix(file, []byte("P5")) || bytes.HasPrefix(file, []byte("P4")) || bytes.HasPrefix(file, []byte("GIF8")) {
		return true
	}
	header, format, err := image.DecodeConfig(bytes.NewReader(file))
	_, palette := header.ColorModel.(color.Palette)
	return err == nil && format != "jpeg" && (palette || header.ColorModel == color.GrayModel || header.ColorModel == color.Gray16Model)
}

package pipeline

import (
	"bytes"
	"fmt"
	"image"
	"image/color"
	"regexp"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// spatialName matches the names of columns that usually refer to the pixels of a photo.
var spatialName = regexp.MustCompile(`(?i)mask|(^|[._])seg|annotation|label.?map|trimap|depth|box|keypoint|landmark`)

// onceEach returns a function that passes each message to warn once. Several
// goroutines may call it at once.
func onceEach(warn func(string)) func(string) {
	var mutex sync.Mutex
	said := map[string]bool{}
	return func(message string) {
		mutex.Lock()
		defer mutex.Unlock()
		if !said[message] {
			said[message] = true
			warn(message)
		}
	}
}

// warnOfArrays warns of masks and boxes that are numbers, since they don't follow their images.
func (p *Pipeline) warnOfArrays(warn func(string)) {
	if im := p.cfg.Images; !im.Flip && (im.Height == 0 || im.Crop == "none") {
		return
	}
	for _, c := range p.table.Columns() {
		if isSpatial(c) {
			warn(fmt.Sprintf("column %q looks like masks or coordinates, but only the images beside it are cropped and flipped: leave out Images.Height and Images.Flip, and change both in a transform", c.Name))
		}
	}
}

func isSpatial(c shards.Column) bool {
	named := spatialName.MatchString(c.Name) && c.Name != "attention_mask"
	switch c.Kind {
	case "number", "bool":
		return named && len(c.Shape) > 0 || len(c.Shape) > 1 && c.Type < batch.Float16
	case "json", "value":
		return named
	}
	return false
}

// maskChecks returns a function for batches of files. It warns if a column of images looks like
// the masks of another one, judging by the first row of each batch.
func (p *Pipeline) maskChecks(warn func(string)) func(files *batch.Batch) {
	var names []string
	for _, c := range p.table.Columns() {
		if c.Kind == "image" {
			names = append(names, c.Name)
		}
	}
	resized, change := p.cfg.Images.Height > 0 && p.cfg.Images.Crop != "none", "turned to RGB"
	if resized {
		change += " and resized with interpolation"
	}
	return func(files *batch.Batch) {
		if len(names) < 2 || len(files.Samples) == 0 {
			return
		}
		single := make([]bool, len(names))
		for i, name := range names {
			single[i] = isGrayOrPalette(files.Column(name).Row(0).Data)
		}
		anyNamed := slices.ContainsFunc(names, spatialName.MatchString)
		for i, name := range names {
			besidePhoto := slices.Contains(single, false) || i > 0 && !anyNamed
			if single[i] && besidePhoto || spatialName.MatchString(name) && (single[i] || resized) {
				warn(fmt.Sprintf("column %q looks like masks, and is %s, which can change class numbers: use a transform, whose images keep their mode", name, change))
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

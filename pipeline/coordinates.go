package pipeline

import (
	"bytes"
	"fmt"
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/lazy"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// These match the names of columns and fields, beside spatialName. A field has its path as its name,
// such as "objects.bbox".
var (
	// One number of a box or a point. Each has one match, and so gives one warning.
	scalarName = lazy.Regexp(`(?i)(^|[._])(x_?(min|center)|(min|center)_?x|cx|y2)$|(box|point|landmark|poly|rect|vertices|eye|nose).*[._](x|left)$`)
	// A list of coordinates.
	listName = lazy.Regexp(`(?i)polygon|polyline|contour|heat_?map|disparity|(^|[._])(polys?|points?|kpts|kps|rois?|rects?|quads?|xyxyn?|xywhn?)($|[._])`)
	// Names that may mean something else, such as a robot's joints, unless they have lists of lists.
	gridName = lazy.Regexp(`(?i)(^|[._])(joints|coords|coordinates|vertices|normals?|flow)($|[._])`)
	// Images that a model is to predict.
	targetName = lazy.Regexp(`(?i)(^|[._])(targets?|labels?|gt|alpha|matte)($|[._])`)
	// What tokenizers give, also for several texts.
	tokensName = lazy.Regexp(`(?i)(input|type|position|token)_ids$|tokens$|attention_mask$`)
	// Parts of names that say nothing about pixels: the lists of tokenizers, and the parent of any labels.
	neutralName = lazy.Regexp(`(?i)(attention|loss|completion|assistant|tokens?|padding)_masks?$|segment_ids$|annotations?\.`)
)

// isCoordinates reports whether numbers with this name and so many dimensions refer to pixels.
func isCoordinates(name string, dimensions int) bool {
	name = neutralName().ReplaceAllString(name, "")
	switch {
	case scalarName().MatchString(name):
		return true
	case dimensions > 0 && (spatialName().MatchString(name) || listName().MatchString(name)):
		return true
	}
	return dimensions > 1 && gridName().MatchString(name)
}

// isTargetImage reports whether a column of images has the name of a photo's target.
func isTargetImage(name string) bool { return isCoordinates(name, 2) || targetName().MatchString(name) }

// isSpatial reports whether the name and the type of a column show that it refers to pixels.
func isSpatial(c shards.Column) bool {
	switch c.Kind {
	case "number", "bool":
		return isCoordinates(c.Name, len(c.Shape)) || isIntegerGrid(c)
	case "json", "value":
		return spatialName().MatchString(neutralName().ReplaceAllString(c.Name, ""))
	}
	return false
}

// isIntegerGrid reports whether a column may have a class for each pixel. It ignores the name.
func isIntegerGrid(c shards.Column) bool {
	oneList := len(c.Shape) == 2 && c.Shape[0] == 1 && c.Shape[1] != 1
	return len(c.Shape) > 1 && !oneList && c.Type < batch.Float16 && !tokensName().MatchString(c.Name)
}

func staysBehind(name string) string {
	return fmt.Sprintf("column %q looks like masks or coordinates, but only the images beside it are cropped and flipped: for masks in the size of their photo, %s; for other arrays and for coordinates, crop and flip both in a transform", name, asLabels)
}

// warnOfColumns warns of masks and boxes that isSpatial finds, and that don't follow their images.
func (a *aligner) warnOfColumns(columns []shards.Column) {
	for _, c := range columns {
		if isSpatial(c) && a.decoders[c.Name].Mode != images.Labels {
			a.warnings.warn(c.Name, staysBehind(c.Name))
		}
	}
}

// inspect warns of the masks and boxes that only the values of a row show. photo is the size of the
// row's photo.
func (a *aligner) inspect(files *batch.Batch, row int, photo image.Point) {
	for _, c := range a.columns {
		d, decoded := a.decoders[c.Name]
		if d.Mode == images.Labels || a.warnings.said(c.Name) {
			continue
		}
		found := ""
		data := files.Column(c.Name).Row(row).Data
		switch {
		case c.Kind == "number" || c.Kind == "bool":
			if hasSides(c.Shape, photo) {
				found = c.Name
			}
		case c.Kind == "image" || c.Kind == "binary" && decoded:
		case c.Kind == "binary" && isCoordinates(c.Name, 2): // such as a depth map in a file of its own format
			found = c.Name
		case a.whole:
			found = findCoordinates(c.Name, data, 0, 0)
		default:
			found = findInText(c.Name, data, 0)
		}
		if found != "" {
			a.warnings.warn(c.Name, staysBehind(found))
		}
	}
}

// hasSides reports whether an array has a value for each pixel of an image.
func hasSides(shape []int, size image.Point) bool {
	for i := 1; i < len(shape); i++ {
		if shape[i] == size.X && slices.Contains([]int{size.Y, -1}, shape[i-1]) {
			return true
		}
	}
	return false
}

// findCoordinates returns the name of the first field with coordinates in the first of some encoded
// values, or "". The value is inside so many lists of its field, and so many values in all.
func findCoordinates(name string, values []byte, lists, depth int) string {
	tag, body, _, _ := value.Next(values) // a malformed value has no tag
	const deepest = 16
	if depth > deepest {
		return ""
	}
	switch tag {
	case value.Number:
		return nameIf(name, isCoordinates(name, lists))
	case value.Numbers:
		return nameIf(name, isCoordinates(name, lists+1))
	case value.Tensor:
		return nameIf(name, isCoordinates(name, lists+count(body)-2)) // its type and its bytes come first
	case value.JSON, value.Text, value.Bytes:
		return findInText(name, body, depth+1)
	case value.Fixed:
		return findCoordinates(name, body, lists, depth+1)
	case value.List:
		const compared = 4 // the other items are probably like these
		for range compared {
			found := findCoordinates(name, body, lists+1, depth+1)
			_, _, body, _ = value.Next(body)
			if found != "" {
				return found
			}
		}
	case value.Struct, value.Pair:
		for len(body) > 0 {
			_, key, field, _ := value.Next(body)
			found := findCoordinates(name+"."+string(key), field, 0, depth+1)
			_, _, body, _ = value.Next(field)
			if found != "" {
				return found
			}
		}
	}
	return ""
}

// numberList matches text such as "(10, 20.5, 30, 40)".
var numberList = lazy.Regexp(`^[\s(\[]*-?[0-9.]+([\s,;()\[\]]+-?[0-9.]+)+[\s)\]]*$`)

// findInText is findCoordinates for JSON, a list of numbers as text, or the XML of Pascal VOC.
func findInText(name string, text []byte, depth int) string {
	text = bytes.TrimSpace(text)
	if bytes.HasPrefix(text, []byte("<")) {
		return nameIf(name, bytes.Contains(text, []byte("<bndbox>")))
	}
	var parsed value.Buffer
	nested := bytes.HasPrefix(text, []byte("{")) || bytes.HasPrefix(text, []byte("["))
	if nested && parsed.Parse(text) == nil {
		return findCoordinates(name, parsed, 0, depth)
	}
	return nameIf(name, numberList().Match(text) && isCoordinates(name, 1))
}

func nameIf(name string, found bool) string {
	if found {
		return name
	}
	return ""
}

// count returns the number of some encoded values.
func count(values []byte) (n int) {
	for ; len(values) > 0; n++ {
		_, _, values, _ = value.Next(values)
	}
	return n
}

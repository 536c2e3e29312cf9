package imaging

import (
	"bytes"
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
)

// This file guesses whether a column refers to the pixels of a photo, as masks, boxes and keypoints do.
// It goes by names, types and values.

// These match the names of columns and fields. The name of a field is its path, such as "objects.bbox".
var (
	// Names that usually refer to the pixels of a photo.
	spatialName = lazy.Regexp(`(?i)mask|(^|[._])seg|annotation|label.?map|trimap|depth|box|keypoint|landmark`)
	// One number of a box or a point. Only one of its numbers matches, so it gives one warning.
	scalarName = lazy.Regexp(`(?i)(^|[._])(x_?(min|center)|(min|center)_?x|cx|y2)$|(box|point|landmark|poly|rect|vertices|eye|nose).*[._](x|left)$`)
	// A list of coordinates.
	listName = lazy.Regexp(`(?i)polygon|polyline|contour|heat_?map|disparity|(^|[._])(polys?|points?|kpts|kps|rois?|rects?|quads?|xyxyn?|xywhn?)($|[._])`)
	// Names that may mean something else, such as a robot's joints, unless they have lists of lists.
	gridName = lazy.Regexp(`(?i)(^|[._])(joints|coords|coordinates|vertices|normals?|flow)($|[._])`)
	// Images that a model is to predict.
	targetName = lazy.Regexp(`(?i)(^|[._])(targets?|labels?|gt|alpha|matte)($|[._])`)
	// The results of tokenizers, which have two dimensions if a row has several texts.
	tokensName = lazy.Regexp(`(?i)(input|type|position|token)_ids$|tokens$|attention_mask$`)
	// Text that is removed from a name before it is matched: tokenizers' masks, and the parent
	// "annotations", which holds labels of any kind.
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

// isTargetImage reports whether the name of a column of images suggests that a model is to predict them.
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

// hasSides reports whether the shape of an array has the height and the width of an image.
func hasSides(shape []int, size image.Point) bool {
	for i := 1; i < len(shape); i++ {
		if shape[i] == size.X && slices.Contains([]int{size.Y, -1}, shape[i-1]) {
			return true
		}
	}
	return false
}

// findCoordinates searches the first of some values in the encoding of package value. It returns the
// name of the first field that has coordinates, or "". lists is the number of lists around the value
// within its field, and depth is its total nesting depth.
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
		return nameIf(name, isCoordinates(name, lists+countValues(body)-2)) // its type and its bytes come first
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

// countValues returns how many encoded values there are.
func countValues(values []byte) (n int) {
	for ; len(values) > 0; n++ {
		_, _, values, _ = value.Next(values)
	}
	return n
}

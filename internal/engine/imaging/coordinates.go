package imaging

import (
	"bytes"
	"image"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file guesses whether a column refers to the pixels of an image, as masks, boxes and keypoints do, from
// its name, type and values. Cropping or flipping only the image would silently invalidate such a column.

// These match the names of columns and fields. The name of a field is its path, such as "objects.bbox".
var (
	// Names that usually refer to the pixels of an image, such as "mask", "segmentation" or "bbox".
	spatialName = lazy.Regexp(`(?i)mask|(^|[._])seg|annotation|label.?map|trimap|depth|box|keypoint|landmark`)
	// A single coordinate of a box or a point, such as "xmin", "center_x", "cx", "bbox.left" or "nose_x". Only one
	// coordinate of each matches, to avoid duplicate warnings: "xmin" but not "ymin", and of the corners "x1", "y1",
	// "x2" and "y2", only "y2".
	scalarName = lazy.Regexp(`(?i)(^|[._])(x_?(min|center)|(min|center)_?x|cx|y2)$|(box|point|landmark|poly|rect|vertices|eye|nose).*[._](x|left)$`)
	// A list of coordinates, such as "polygon", "points" or "xyxy".
	listName = lazy.Regexp(`(?i)polygon|polyline|contour|heat_?map|disparity|(^|[._])(polys?|points?|kpts|kps|rois?|rects?|quads?|xyxyn?|xywhn?)($|[._])`)
	// Names that refer to pixels only if the value is a list of lists. A flat "joints" may be a robot's angles.
	gridName = lazy.Regexp(`(?i)(^|[._])(joints|coords|coordinates|vertices|normals?|flow)($|[._])`)
	// Images that a model is to predict.
	targetName = lazy.Regexp(`(?i)(^|[._])(targets?|labels?|gt|alpha|matte)($|[._])`)
	// The results of tokenizers. If a row has several texts, these are 2D integer arrays, but not masks.
	tokensName = lazy.Regexp(`(?i)(input|type|position|token)_ids$|tokens$|attention_mask$`)
	// Parts of names that would match spatialName by mistake, and are removed first: the masks and segments of
	// tokenizers, and the parent field "annotations", which holds labels of any kind.
	neutralName = lazy.Regexp(`(?i)(attention|loss|completion|assistant|tokens?|padding)_masks?$|segment_ids$|annotations?\.`)
)

// looksLikeCoordinates guesses whether a numeric field holds image coordinates or per-pixel data, from its name and
// number of dimensions. For example, "xmin" may be a scalar, "bbox" needs at least one dimension, and "joints" at
// least two.
func looksLikeCoordinates(name string, dimensions int) bool {
	name = neutralName().ReplaceAllString(name, "")
	if scalarName().MatchString(name) {
		return true
	}
	if dimensions > 0 && (spatialName().MatchString(name) || listName().MatchString(name)) {
		return true
	}
	return dimensions > 1 && gridName().MatchString(name)
}

// imageDimensions is the number of spatial dimensions in an image: height and width.
const imageDimensions = 2

// isTargetImage reports whether an image column's name suggests a prediction target, such as a mask or a depth map.
func isTargetImage(name string) bool {
	return looksLikeCoordinates(name, imageDimensions) || targetName().MatchString(name)
}

// looksLikeAnnotation guesses from its name and type whether column c holds spatial annotations, such as masks or
// bounding boxes.
func looksLikeAnnotation(c storage.Column) bool {
	switch c.Kind {
	case "number", "bool":
		return looksLikeCoordinates(c.Name, len(c.Shape)) || isIntegerGrid(c)
	case "json", "value": // the type says nothing about the contents, so only the name counts
		return spatialName().MatchString(neutralName().ReplaceAllString(c.Name, ""))
	}
	return false
}

// isIntegerGrid reports whether a column is a multidimensional integer array that may contain a class per pixel.
func isIntegerGrid(c storage.Column) bool {
	isInteger := c.Type < batch.Float16 // the types from Float16 on are the floats
	if !isInteger || len(c.Shape) < 2 {
		return false
	}
	// The shape [1, n] is only a list with an extra axis. The shape [1, 1] still counts as a grid, of one pixel.
	isSingleList := len(c.Shape) == 2 && c.Shape[0] == 1 && c.Shape[1] != 1
	return !isSingleList && !tokensName().MatchString(c.Name)
}

// hasImageSize reports whether two adjacent dimensions of shape match the image height and width in size.
func hasImageSize(shape []int, size image.Point) bool {
	for i := 1; i < len(shape); i++ {
		heightMatches := shape[i-1] == size.Y || shape[i-1] == -1 // -1 is a dimension of variable length
		if heightMatches && shape[i] == size.X {
			return true
		}
	}
	return false
}

// findCoordinates searches a nested value for a field that contains coordinates, and returns the field's name,
// or "". values is a sequence in the binary encoding of package value, and only its first value is searched.
//
// listDepth counts the lists between the value and its field, which are the field's dimensions: it is 2 for the
// numbers in {"bbox": [[1, 2]]}.
func findCoordinates(name string, values []byte, listDepth, depth int) string {
	const maxDepth = 16
	if depth > maxDepth {
		return ""
	}
	// value.Next returns the first value's type tag and body, the remaining values, and an error. This file ignores
	// the error: missing or malformed values give the tag 0, which matches no case, and no remaining values.
	tag, body, _, _ := value.Next(values)
	switch tag {
	case value.Number:
		return nameIf(name, looksLikeCoordinates(name, listDepth))
	case value.Numbers:
		return nameIf(name, looksLikeCoordinates(name, listDepth+1))
	case value.Tensor:
		dimensions := countValues(body) - 2 // a tensor is encoded as its type, its bytes, and then each dimension
		return nameIf(name, looksLikeCoordinates(name, listDepth+dimensions))
	case value.JSON, value.Text, value.Bytes:
		return findCoordinatesInText(name, body, depth+1)
	case value.Fixed: // only marks the list in body as having a fixed length, so it adds no dimension
		return findCoordinates(name, body, listDepth, depth+1)
	case value.List:
		const searchedItems = 4 // the other items are probably like these
		for range searchedItems {
			if found := findCoordinates(name, body, listDepth+1, depth+1); found != "" {
				return found
			}
			_, _, body, _ = value.Next(body) // advance to the next item
		}
	case value.Struct, value.Pair:
		for len(body) > 0 { // keys and values alternate
			_, key, afterKey, _ := value.Next(body) // afterKey begins with the key's value
			if found := findCoordinates(name+"."+string(key), afterKey, 0, depth+1); found != "" {
				return found
			}
			_, _, body, _ = value.Next(afterKey) // skip that value
		}
	}
	return ""
}

// numberList matches text such as "(10, 20.5, 30, 40)".
var numberList = lazy.Regexp(`^[\s(\[]*-?[0-9.]+([\s,;()\[\]]+-?[0-9.]+)+[\s)\]]*$`)

// findCoordinatesInText looks for image coordinates in text, which may be JSON, a list of numbers or Pascal VOC XML.
// It returns the path of the field that contains them, starting with name, or "" if it finds none. depth is the
// recursion depth.
func findCoordinatesInText(name string, text []byte, depth int) string {
	text = bytes.TrimSpace(text)
	if bytes.HasPrefix(text, []byte("<")) {
		return nameIf(name, bytes.Contains(text, []byte("<bndbox>")))
	}
	var parsed value.Buffer
	nested := bytes.HasPrefix(text, []byte("{")) || bytes.HasPrefix(text, []byte("["))
	if nested && parsed.Parse(text) == nil {
		return findCoordinates(name, parsed, 0, depth)
	}
	return nameIf(name, numberList().Match(text) && looksLikeCoordinates(name, 1))
}

// nameIf returns name if found is true, and otherwise "".
func nameIf(name string, found bool) string {
	if found {
		return name
	}
	return ""
}

// countValues returns the number of top-level values serialized in data.
func countValues(data []byte) (n int) {
	for ; len(data) > 0; n++ {
		_, _, data, _ = value.Next(data)
	}
	return n
}

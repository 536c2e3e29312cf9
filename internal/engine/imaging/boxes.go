package imaging

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"math"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/images/imagekind"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file stops a run that would move an image's pixels away from its bounding boxes or keypoints. They cannot be
// adjusted instead, because the data does not say whether four numbers are two corners, or a corner and a size.
//
// The rules are stricter than those of coordinates.go, which only cause warnings.

// These match the path of a column or field in snake case, such as "objects.bbox".
var (
	boxListName   = lazy.Regexp(`(^|[._ -])((b|bnd|bounding)?box(es)?|xyxyn?|xywhn?)(_?(2d|xyxy|xywh|coords?|coordinates|list|norm|normalized))?$`)
	pointListName = lazy.Regexp(`(^|[._ -])(keypoint|landmark)s?(_?2d)?$`)
	// One coordinate of a box.
	boxSideName = lazy.Regexp(`(^|[._ -])([xy]_?(min|max|center)|(b|bnd|bounding)?box(es)?[._ -]?([xy][0-2]?|left|top))$`)
	// These names are also common for other variables, so they count only if all four occur.
	cornerName = lazy.Regexp(`(?:^|[._ -])([xy][12])$`)
	// The box of a map tile is a place on the earth, and does not refer to pixels.
	geographicName = lazy.Regexp(`(^|[._ -])(geo|geometry|geographic|lat_?lon|lon_?lat|wgs_?84|utm|crs)($|[._ -])`)
)

// namesBoxes reports whether a column or field is named like a list of bounding boxes.
func namesBoxes(name string) bool { return boxListName().MatchString(imagekind.SnakeCase(name)) }

// mayNameCoordinates reports whether a boxSearch could count the numbers of a column or field with this name.
func mayNameCoordinates(name string) bool {
	name = imagekind.SnakeCase(name)
	return isCoordinateList(name) || boxSideName().MatchString(name) || cornerName().MatchString(name)
}

func isCoordinateList(name string) bool {
	return boxListName().MatchString(name) || pointListName().MatchString(name)
}

// A geometryChange describes what a decoder does to the positions in one image.
type geometryChange struct{ resized, cropped, flipped bool }

// changeOf returns the change that d makes to an image of the given size. A random flip counts for every row.
func changeOf(d images.Decoder, size image.Point, sample int) geometryChange {
	change := geometryChange{flipped: d.Flip != nil || d.Augment.Geometric() != ""}
	if isReadable := size.X > 0; isReadable && resizes(d) {
		part, _, _ := d.Part(size, 0, sample) // the decoder reports an invalid crop
		change.cropped = part != image.Rectangle{Max: size}
		change.resized = size != image.Pt(d.Width, d.Height)
	}
	return change
}

// A boxHolder is a column that may contain boxes.
type boxHolder struct {
	storage.Column
	// expectsBoxes is set if the column's name or one of its values so far suggests boxes. Every row is then searched.
	expectsBoxes atomic.Bool
}

// searchBoxes collects the coordinates in one row. Unless searchesAll is set, it skips the columns that are not
// expected to have boxes.
func (a *aligner) searchBoxes(encoded *batch.Batch, row int, searchesAll bool) (search boxSearch) {
	for _, c := range a.boxHolders {
		if !searchesAll && !c.expectsBoxes.Load() {
			continue
		}
		search.suggestsBoxes = c.expectsBoxes.Load()
		search.addColumn(c.Column, encoded.Column(c.Name).Row(row).Data, a.whole)
		if search.suggestsBoxes {
			c.expectsBoxes.Store(true)
		}
	}
	return search
}

// checkBoxes returns an error if search has found boxes that no longer match the row's image after decoding.
func (a *aligner) checkBoxes(f Frames, sample int, search boxSearch) error {
	primary := f.primaryImage()
	change := changeOf(a.decoders[primary.column], primary.size, sample)
	if change == (geometryChange{}) {
		return nil
	}
	name, numbers := search.coordinates()
	isScaledOnly := !change.cropped && !change.flipped
	if name == "" || areDegrees(numbers) || isScaledOnly && (areFractions(numbers) || areOutside(numbers, primary.size)) {
		return nil
	}
	problem := fmt.Sprintf("column %q contains coordinates, which would no longer match the image in column %q "+
		"after it is resized, cropped or flipped", name, primary.column)
	for _, other := range f.rowImages {
		isUnchanged := changeOf(a.decoders[other.column], other.size, sample) == geometryChange{}
		if isUnchanged && !isTargetImage(other.column) { // the boxes may belong to this image instead
			a.warnings.warn(name, misalignedWarning(name))
			return nil
		}
	}
	return fault.Optionf("pipeline: %s; leave the coordinates out with Options.Columns, "+
		"or remove Images.Height and Images.Flip, and change the image and its coordinates together in a transform", problem)
}

// areFractions reports whether coordinates are relative to the size of the image, so that resizing keeps them right.
// A few larger numbers may be among them, such as a class for each box.
func areFractions(numbers []float64) bool {
	const maxFraction = 1.05 // a box may extend slightly beyond its image
	fractions, larger := 0, 0
	for _, v := range numbers {
		if v > maxFraction {
			larger++
		} else if v > 0 && v != 1 {
			fractions++
		}
	}
	return fractions >= 2*larger
}

// areDegrees reports whether coordinates can only be longitudes and latitudes, which do not refer to the image at all.
// They must form a single box that is negative on one whole axis. Padding differs in that it repeats one value.
func areDegrees(numbers []float64) bool {
	if len(numbers) != 4 || slices.Min(numbers) < -180 || slices.Max(numbers) > 180 {
		return false
	}
	isNegative := func(from, to float64) bool { return from != to && max(from, to) < -1 } // -1 to 1 may span the image
	return isNegative(numbers[0], numbers[2]) || isNegative(numbers[1], numbers[3])
}

// areOutside reports whether coordinates lie so far outside an image of the given size that they cannot be its pixels,
// and resizing keeps them right. For example, the boxes of LayoutLM range from 0 to 1000.
func areOutside(numbers []float64, size image.Point) bool {
	const minMargin = 8 // a box in pixels may extend slightly beyond its image
	limit := func(side int) float64 { return float64(side + max(side/10, minMargin)) }
	shortLimit, longLimit := limit(min(size.X, size.Y)), limit(max(size.X, size.Y))

	// The data does not say which axis comes first, so corners are outside only if they fit in neither order.
	if first, second, ok := farthestCorner(numbers); ok && (min(first, second) > shortLimit || max(first, second) > longLimit) {
		return true
	}
	var negatives []float64
	tooLarge := 0
	for _, v := range numbers {
		if v > longLimit {
			tooLarge++
		} else if v < -2*minMargin {
			negatives = append(negatives, v)
		}
	}
	// One negative value, such as -100, may be padding. One large number in five may be the class of a box.
	return len(slices.Compact(negatives)) > 1 || 4*tooLarge >= len(numbers)
}

// farthestCorner returns the largest coordinate on each axis. ok is false unless numbers can be a list of boxes that
// each consist of two corners.
func farthestCorner(numbers []float64) (first, second float64, ok bool) {
	for box := range slices.Chunk(numbers, 4) {
		if len(box) < 4 || box[0] > box[2] || box[1] > box[3] {
			return 0, 0, false
		}
		first, second = max(first, box[2]), max(second, box[3])
	}
	return first, second, true
}

// boxSearch collects the numbers of one row's columns and fields that are named like coordinates.
type boxSearch struct {
	names   []string // the keys of numbers, in the order of the row
	numbers map[string][]float64
	// suggestsBoxes is set if other rows of the current column may have boxes, even if this one has none. That is so if
	// a field is named like coordinates, or the value is an empty list, which hides the fields of its elements.
	suggestsBoxes bool
}

// coordinates returns the name of the first field with boxes or keypoints, and the numbers of all such fields. The name
// is "" if there are none.
func (s *boxSearch) coordinates() (first string, all []float64) {
	corners := map[string]bool{}
	for _, name := range s.names {
		if match := cornerName().FindStringSubmatch(imagekind.SnakeCase(name)); match != nil {
			corners[match[1]] = true
		}
	}
	for _, name := range s.names {
		numbers, path := s.numbers[name], imagekind.SnakeCase(name)
		isList := isCoordinateList(path) && len(numbers) >= 4
		isSide := boxSideName().MatchString(path) || len(corners) == 4 && cornerName().MatchString(path)
		if (isList || isSide) && !geographicName().MatchString(path) {
			first, all = cmp.Or(first, name), append(all, numbers...)
		}
	}
	// Zeros, negative numbers and NaN pad a row without boxes. No image is as large as a map's coordinates in meters.
	const maxPosition = 1 << 17
	largest := 0.0
	for _, v := range all {
		if !math.IsNaN(v) {
			largest = max(largest, v)
		}
	}
	if len(all) < 2 || largest == 0 || largest > maxPosition {
		return "", nil
	}
	return first, all
}

func (s *boxSearch) add(name string, numbers ...float64) {
	if _, ok := s.numbers[name]; !ok {
		s.names = append(s.names, name)
	}
	if s.numbers == nil {
		s.numbers = map[string][]float64{}
	}
	s.suggestsBoxes = true
	s.numbers[name] = append(s.numbers[name], numbers...)
}

// addColumn adds data, one value of column c. isSerialized says whether it has the encoding of package value.
func (s *boxSearch) addColumn(c storage.Column, data []byte, isSerialized bool) {
	switch {
	case isSerialized:
		s.addValues(c.Name, data, 0)
	case c.Kind == "number":
		s.addNumbers(c.Name, c.Type, data)
	case c.Kind != "image" && c.Kind != "bool":
		s.addText(c.Name, data, 0)
	}
}

func (s *boxSearch) addNumbers(name string, t batch.Type, data []byte) {
	if _, isKnown := s.numbers[name]; t == value.Bool || !isKnown && !mayNameCoordinates(name) {
		return
	}
	for size := t.Size(); len(data) >= size; data = data[size:] {
		s.add(name, value.Float64(t, data))
	}
}

// addValues adds a sequence of serialized values. depth is the recursion depth.
func (s *boxSearch) addValues(name string, values []byte, depth int) {
	const maxDepth = 16
	for len(values) > 0 && depth < maxDepth {
		tag, body, rest, _ := value.Next(values) // a malformed value has no tag and no rest
		switch tag {
		case value.Number, value.Numbers:
			if len(body) > 0 {
				s.addNumbers(name, batch.Type(body[0]), body[1:])
			}
		case value.Tensor:
			if !mayNameCoordinates(name) {
				break
			}
			if c, err := value.TensorOf(values); err == nil { // a corrupt tensor is reported when the row is decoded
				s.addNumbers(name, c.Type, c.Data)
			}
		case value.JSON, value.Text, value.Bytes:
			s.addText(name, body, depth+1)
		case value.List, value.Fixed:
			s.suggestsBoxes = s.suggestsBoxes || depth == 0 && len(body) == 0
			s.addValues(name, body, depth+1)
		case value.Struct, value.Pair:
			for len(body) > 0 { // keys and values alternate
				_, key, afterKey, _ := value.Next(body)
				_, _, body, _ = value.Next(afterKey)
				field := name + "." + string(key)
				s.suggestsBoxes = s.suggestsBoxes || mayNameCoordinates(field)
				s.addValues(field, afterKey[:len(afterKey)-len(body)], depth+1)
			}
		}
		values = rest
	}
}

var (
	decimalNumber = lazy.Regexp(`-?[0-9.]+`)
	vocCoordinate = lazy.Regexp(`<([xy]m(?:in|ax))>\s*([0-9.]+)`)
)

// addText adds the coordinates in text, which may be JSON, a list of numbers or Pascal VOC XML.
func (s *boxSearch) addText(name string, text []byte, depth int) {
	addNumber := func(name string, digits []byte) {
		if v, err := strconv.ParseFloat(string(digits), 64); err == nil {
			s.add(name, v)
		}
	}
	text = bytes.TrimSpace(text)
	var parsed value.Buffer
	isNested := bytes.HasPrefix(text, []byte("{")) || bytes.HasPrefix(text, []byte("["))
	switch {
	case bytes.HasPrefix(text, []byte("<")) && bytes.Contains(text, []byte("<bndbox>")):
		for _, match := range vocCoordinate().FindAllSubmatch(text, -1) {
			addNumber(name+"."+string(match[1]), match[2])
		}
	case isNested && parsed.Parse(text) == nil:
		s.addValues(name, parsed, depth)
	case numberList().Match(text) && mayNameCoordinates(name):
		for _, digits := range decimalNumber().FindAll(text, -1) {
			addNumber(name, digits)
		}
	}
}

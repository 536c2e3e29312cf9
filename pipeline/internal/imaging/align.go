package imaging

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// aligner gives the images of a row one random crop, and warns of masks and coordinates that don't
// follow the crop and flip of their photo. Several goroutines may use it at once.
type aligner struct {
	columns  []shards.Column
	decoders map[string]images.Decoder
	photo    string // the column that the others should follow, or ""
	whole    bool   // whether the batches have the values of Options.Whole
	// crops has Scale and Ratio, as text, for each column with a random crop. Columns with equal
	// texts share the crop. A column is left out if it has no other image to share it with.
	crops     map[string]string
	warnings  *columnWarnings
	inspected atomic.Int64 // the number of rows that frames has seen, besides the first of each batch
}

// newAligner returns nil if no image is cropped or flipped.
func newAligner(cfg Config, columns []shards.Column, decoders map[string]images.Decoder, warnings *columnWarnings) *aligner {
	if !anyDecoder(decoders, moves) {
		return nil
	}
	a := &aligner{decoders: decoders, photo: cfg.Images.photoColumn(columns), whole: cfg.Whole, crops: map[string]string{}, warnings: warnings}
	sharing := map[string]int{}
	for _, c := range columns {
		if c.Kind != "number" || len(c.Shape) > 1 {
			a.columns = append(a.columns, c)
		}
		d, decoded := decoders[c.Name]
		own, _ := cfg.Images.forColumn(c.Name)
		if d.Mode == images.Labels {
			own, _ = cfg.Images.forColumn(a.photo)
		}
		if !decoded || own.Crop != "random" {
			continue
		}
		limits := fmt.Sprint(own.Scale, own.Ratio)
		a.crops[c.Name] = limits
		sharing[limits]++
		if c.Kind == "value" { // it may have several images
			sharing[limits]++
		}
	}
	maps.DeleteFunc(a.crops, func(_, limits string) bool { return sharing[limits] == 1 })
	return a
}

// picture is an image of a row.
type picture struct {
	column string
	file   []byte
	size   image.Point // zero if Go can't read the file
}

func (p picture) isJPEG() bool { return bytes.HasPrefix(p.file, []byte("\xff\xd8")) }

func (p picture) pixels() int { return p.size.X * p.size.Y }

// Frames says how the images of one row share a random crop. The zero Frames shares nothing.
type Frames struct {
	aligner  *aligner
	pictures []picture
}

// frames implements BatchDecoder.Frames. a may be nil.
func (a *aligner) frames(files *batch.Batch, row int) Frames {
	if a == nil {
		return Frames{}
	}
	f := Frames{a, a.pictures(files, row)}
	const sampled = 1000 // later, only the first row of each batch is inspected
	inspect := row == 0 || a.inspected.Add(1) <= sampled
	if len(f.pictures) < 2 && !inspect && len(a.crops) == 0 {
		return f
	}
	for i, each := range f.pictures {
		f.pictures[i].size = uprightSize(each.file)
	}
	photo := f.first(a.photo)
	if a.photo == "" && len(f.pictures) > 0 {
		photo = f.pictures[0]
	}
	for _, other := range f.pictures {
		a.compare(photo, other, files.Samples[row])
	}
	if inspect {
		a.inspect(files, row, photo.size)
	}
	return f
}

// Of implements pipeline.Frames.Of, which has the rules.
func (f Frames) Of(column string, file []byte) image.Point {
	if f.aligner == nil || f.aligner.crops[column] == "" {
		return image.Point{}
	}
	own := f.first(cmp.Or(f.aligner.decoders[column].Photo, column))
	size := own.size
	if file != nil && !bytes.Equal(file, own.file) {
		size = uprightSize(file)
	}
	var frame picture
	for _, p := range f.pictures {
		if f.aligner.crops[p.column] != f.aligner.crops[column] || p.pixels() == 0 {
			continue
		}
		if !sameAspect(p.size, size) { // true if size is zero, which means unknown
			continue
		}
		if f.aligner.isBetterFrame(p, frame) {
			frame = p
		}
	}
	return frame.size
}

// isBetterFrame reports whether p should replace other as the frame of a crop.
func (a *aligner) isBetterFrame(p, other picture) bool {
	if a.whole && p.isJPEG() != other.isJPEG() {
		return p.isJPEG()
	}
	return p.pixels() > other.pixels()
}

// first returns the first picture of a column, or a zero one.
func (f Frames) first(column string) picture {
	i := slices.IndexFunc(f.pictures, func(p picture) bool { return p.column == column })
	if i < 0 {
		return picture{}
	}
	return f.pictures[i]
}

// sameAspect reports whether two sizes have the same aspect ratio. Rounding may have changed each
// side by a pixel.
func sameAspect(a, b image.Point) bool {
	skew := a.X*b.Y - a.Y*b.X
	return max(skew, -skew) < max(a.X, a.Y, b.X, b.Y)
}

// uprightSize returns the size of an image, or zero. If the file is damaged, its decoder says so.
func uprightSize(file []byte) image.Point {
	size, err := images.Decoder{Upright: true}.Size(file)
	if err != nil {
		return image.Point{}
	}
	return size
}

// pictures returns the files of a row that may be images, without their sizes. It leaves out labels,
// which always have the size and the crop of their photo.
func (a *aligner) pictures(files *batch.Batch, row int) (all []picture) {
	for _, c := range a.columns {
		if !mayHaveImages(c) && c.Kind != "binary" || a.decoders[c.Name].Mode == images.Labels {
			continue
		}
		data := files.Column(c.Name).Row(row).Data
		if a.whole {
			all = appendPictures(all, c.Name, data, 0)
		} else if c.Kind == "image" && len(data) > 0 || uprightSize(data).X > 0 {
			all = append(all, picture{column: c.Name, file: data})
		}
	}
	return all
}

// appendPictures appends the images in some encoded values.
func appendPictures(all []picture, column string, values []byte, depth int) []picture {
	for len(values) > 0 && depth < value.MaxDepth {
		tag, body, rest, _ := value.Next(values) // a malformed value has no tag and no rest
		switch tag {
		case value.Image, value.Photo:
			all = append(all, picture{column: column, file: body})
		case value.Bytes:
			if depth == 0 && uprightSize(body).X > 0 {
				all = append(all, picture{column: column, file: body})
			}
		case value.List, value.Fixed, value.Struct, value.Pair:
			all = appendPictures(all, column, body, depth+1)
		}
		values = rest
	}
	return all
}

// compare warns if another image seems to belong to the photo, but gets another crop or flip. It seems
// to belong if both have the same aspect ratio, or if one column has the name of a target.
func (a *aligner) compare(photo, other picture, sample int) {
	if photo.pixels() == 0 || other.column == photo.column || a.warnings.warned(other.column) {
		return
	}
	size := cmp.Or(other.size, photo.size)
	alike := sameAspect(photo.size, size)
	shared := a.crops[other.column] != "" && a.crops[other.column] == a.crops[photo.column]
	if !alike && !isTargetImage(other.column) && !isTargetImage(photo.column) {
		return
	}
	first, second := a.decoders[photo.column], a.decoders[other.column]
	if op := first.Augment.Geometric(); op != "" {
		a.warnings.warn(other.column, fmt.Sprintf(
			"column %q is not transformed by the %s operation that is applied to column %q, "+
				"so the images will be misaligned; if they must stay aligned, remove that operation from Images.Augment",
			other.column, op, photo.column))
		return
	}
	sameFlip := (first.Flip == nil) == (second.Flip == nil)
	if sameFlip && (alike && shared || samePart(first, second, photo.size, size, sample)) {
		return
	}
	if sameFlip && !alike && samePart(first, second, photo.size, photo.size, sample) {
		a.warnings.warn(other.column, fmt.Sprintf(
			"the image in column %q (%d×%d pixels) has a different aspect ratio than the %d×%d image in column %q, "+
				"so they are cropped to different regions; if they must stay aligned, "+
				"store them with the same aspect ratio, or use crop=\"whole\" in Config.Images",
			other.column, size.X, size.Y, photo.size.X, photo.size.Y, photo.column))
		return
	}
	a.warnings.warn(other.column, fmt.Sprintf(
		`column %q is not cropped and flipped in the same way as column %q, so the images will be misaligned; `+
			`if they must stay aligned, set a size and the same crop and flip for both in Config.Images `+
			`(for masks, use mode="labels")`,
		other.column, photo.column))
}

// samePart reports whether two decoders crop the same relative area from two images, up to rounding.
func samePart(first, second images.Decoder, firstSize, secondSize image.Point, sample int) bool {
	// If Part fails because a decoder keeps the size, it returns the whole image.
	a, _, _ := first.Part(firstSize, 0, sample)
	b, _, _ := second.Part(secondSize, 0, sample)
	near := func(a, ofA, b, ofB int) bool {
		return math.Abs(float64(a*ofB-b*ofA)) <= float64(ofA+ofB) // a pixel of each
	}
	return near(a.Min.X, firstSize.X, b.Min.X, secondSize.X) && near(a.Max.X, firstSize.X, b.Max.X, secondSize.X) &&
		near(a.Min.Y, firstSize.Y, b.Min.Y, secondSize.Y) && near(a.Max.Y, firstSize.Y, b.Max.Y, secondSize.Y)
}

func misalignedWarning(name string) string {
	return fmt.Sprintf("column %q appears to contain masks or coordinates, "+
		"but is not cropped and flipped along with the images; for masks of the same size as the image, %s; "+
		"for coordinates and other arrays, crop and flip both columns in a transform", name, asLabels)
}

// warnOfColumns warns of the masks and coordinates that the names and types of the columns show, unless
// they are in the mode labels.
func (a *aligner) warnOfColumns(columns []shards.Column) {
	for _, c := range columns {
		if isSpatial(c) && a.decoders[c.Name].Mode != images.Labels {
			a.warnings.warn(c.Name, misalignedWarning(c.Name))
		}
	}
}

// inspect warns of the masks and boxes that only the values of a row show. photo is the size of the
// row's photo.
func (a *aligner) inspect(files *batch.Batch, row int, photo image.Point) {
	for _, c := range a.columns {
		d, decoded := a.decoders[c.Name]
		if d.Mode == images.Labels || a.warnings.warned(c.Name) {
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
			a.warnings.warn(c.Name, misalignedWarning(found))
		}
	}
}

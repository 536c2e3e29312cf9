package pipeline

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"math"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// aligner gives the images of a row one random crop, and warns of targets that don't follow their
// photo. Several goroutines may use it at once.
type aligner struct {
	columns  []shards.Column
	decoders map[string]images.Decoder
	photo    string // the column that the others should follow, or ""
	whole    bool   // whether the batches have the values of Options.Whole
	// crops has the limits of each column's random crop, as text. Columns with equal limits share
	// the crop. A single image, which has no other to share it with, isn't listed.
	crops     map[string]string
	warnings  *columnWarnings
	inspected atomic.Int64 // rows
}

// newAligner returns nil if no image is cropped or flipped.
func newAligner(cfg Config, columns []shards.Column, decoders map[string]images.Decoder, warnings *columnWarnings) *aligner {
	if !anyMoves(decoders) {
		return nil
	}
	a := &aligner{decoders: decoders, photo: cfg.Images.photo(columns), whole: cfg.Whole, crops: map[string]string{}, warnings: warnings}
	sharing := map[string]int{}
	for _, c := range columns {
		if c.Kind != "number" || len(c.Shape) > 1 {
			a.columns = append(a.columns, c)
		}
		d, decoded := decoders[c.Name]
		own, _ := cfg.Images.of(c.Name)
		if d.Mode == images.Labels {
			own, _ = cfg.Images.of(a.photo)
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
	for name, limits := range a.crops {
		if sharing[limits] == 1 {
			delete(a.crops, name)
		}
	}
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
// Only a program that decodes the files itself needs it.
type Frames struct {
	aligner  *aligner
	pictures []picture
}

// Frames compares the images in a row of a batch of files, for a program that uses
// [Images.Decoders]. It also warns of columns that don't follow their photo. The result is valid as
// long as the batch. It is plumbing.
func (p *Pipeline) Frames(files *batch.Batch, row int) Frames {
	a := p.aligner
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

// Of returns images.Decoder.Frame for an image file of a column. If file is nil, it
// is the column's first image. The result is zero if the column shares no random crop.
//
// Of the images with the same aspect ratio and the same crop, the frame is the size of the largest.
// With Options.Whole, JPEG files come before others, since saved positions depend on that.
func (f Frames) Of(column string, file []byte) image.Point {
	if f.aligner == nil || f.aligner.crops[column] == "" {
		return image.Point{}
	}
	own := f.first(cmp.Or(f.aligner.decoders[column].Photo, column))
	size := own.size
	if file != nil && !bytes.Equal(file, own.file) {
		size = uprightSize(file)
	}
	var leader picture
	for _, p := range f.pictures {
		if f.aligner.crops[p.column] != f.aligner.crops[column] || p.pixels() == 0 {
			continue
		}
		if !sameAspect(p.size, size) { // every size suits an unknown one
			continue
		}
		if f.aligner.leads(p, leader) {
			leader = p
		}
	}
	return leader.size
}

// leads reports whether a picture is a better frame than another.
func (a *aligner) leads(p, other picture) bool {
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

// compare warns if an image seems to belong to the photo, and shows another part or isn't flipped
// with it. It seems so if it has the same aspect ratio, or if one has the name of a target.
func (a *aligner) compare(photo, other picture, sample int) {
	if photo.pixels() == 0 || other.column == photo.column || a.warnings.said(other.column) {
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
			"column %q doesn't follow the %s of column %q, so their pixels don't line up: if they belong together, leave that operation out of Images.Augment",
			other.column, op, photo.column))
		return
	}
	sameFlip := (first.Flip == nil) == (second.Flip == nil)
	if sameFlip && (alike && shared || samePart(first, second, photo.size, size, sample)) {
		return
	}
	if sameFlip && !alike && samePart(first, second, photo.size, photo.size, sample) {
		a.warnings.warn(other.column, fmt.Sprintf(
			`column %q has an image of %d×%d pixels beside one of %d×%d in column %q, so the two are cropped to different parts: if they belong together, store them in sizes of one aspect ratio, or use crop="whole" in Config.Images`,
			other.column, size.X, size.Y, photo.size.X, photo.size.Y, photo.column))
		return
	}
	a.warnings.warn(other.column, fmt.Sprintf(
		`column %q doesn't follow the crop and flip of column %q, so their pixels don't line up: if they belong together, give both a size, and the same crop and flip, in Config.Images; for masks, use mode="labels"`,
		other.column, photo.column))
}

// samePart reports whether two decoders choose the same share of two images, up to rounding.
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

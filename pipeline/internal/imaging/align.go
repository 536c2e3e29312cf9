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

// aligner keeps the images of a row aligned under random cropping. It is safe for concurrent use.
//
// When images of different sizes share a crop, the crop is chosen for the largest image, and then scaled to the
// others. The size of that largest image is called the frame.
//
// The primary image of a row is the one that its masks and coordinates refer to. The aligner warns if they are not
// cropped and flipped like that image.
type aligner struct {
	columns  []shards.Column
	decoders map[string]images.Decoder
	primary  string // the column of the primary image, or "" if there is none
	whole    bool   // whether the caller decodes the images (Options.Whole); columns then contain serialized, nested values
	// crops maps each randomly cropped column to a key made from its Scale and Ratio. Columns with equal keys
	// share a crop. A column is omitted if there is no other image to share its crop with.
	crops     map[string]string
	warnings  *columnWarnings
	inspected atomic.Int64 // counts rows, to limit how many are searched for masks and coordinates
}

// newAligner returns nil if no image is cropped or flipped.
func newAligner(cfg Config, columns []shards.Column, decoders map[string]images.Decoder, warnings *columnWarnings) *aligner {
	if !anyDecoder(decoders, moves) {
		return nil
	}
	a := &aligner{
		decoders: decoders,
		primary:  cfg.Images.primaryColumn(columns),
		whole:    cfg.Whole,
		crops:    map[string]string{},
		warnings: warnings,
	}
	sharing := map[string]int{} // the number of images with each key
	for _, c := range columns {
		if c.Kind != "number" || len(c.Shape) > 1 { // scalars and flat lists of numbers need no per-row check
			a.columns = append(a.columns, c)
		}
		d, decoded := decoders[c.Name]
		cropColumn := c.Name
		if d.Mode == images.Labels { // a mask uses the crop of the primary image
			cropColumn = a.primary
		}
		options, _ := cfg.Images.forColumn(cropColumn)
		if !decoded || options.Crop != "random" {
			continue
		}
		cropKey := fmt.Sprint(options.Scale, options.Ratio)
		a.crops[c.Name] = cropKey
		sharing[cropKey]++
		if c.Kind == "value" { // a nested value may contain several images, so even one such column shares its crop
			sharing[cropKey]++
		}
	}
	maps.DeleteFunc(a.crops, func(_, cropKey string) bool { return sharing[cropKey] == 1 })
	return a
}

// rowImage is one encoded image in a row.
type rowImage struct {
	column string
	file   []byte
	size   image.Point // zero if Go can't read the file
}

func (p rowImage) isJPEG() bool { return bytes.HasPrefix(p.file, []byte("\xff\xd8")) }

func (p rowImage) pixels() int { return p.size.X * p.size.Y }

// Frames says how the images of one row share a random crop. The zero Frames shares nothing.
type Frames struct {
	aligner   *aligner
	rowImages []rowImage
}

// frames collects the images of a row with their sizes, and warns about any misalignment. a may be nil.
func (a *aligner) frames(files *batch.Batch, row int) Frames {
	if a == nil {
		return Frames{}
	}
	f := Frames{a, a.rowImages(files, row)}
	const inspectedRows = 1000 // after this many rows, only the first row of each batch is inspected
	inspect := row == 0 || a.inspected.Add(1) <= inspectedRows
	needsSizes := len(f.rowImages) > 1 || inspect || len(a.crops) > 0
	if !needsSizes {
		return f
	}
	for i, each := range f.rowImages {
		f.rowImages[i].size = uprightSize(each.file)
	}
	a.warnIfImagesMisaligned(f, files.Samples[row])
	if inspect {
		a.inspect(files, row, f.primaryImage().size)
	}
	return f
}

// primaryImage returns the image that the rest of the row should be aligned with, or the zero value.
func (f Frames) primaryImage() rowImage {
	if f.aligner.primary == "" && len(f.rowImages) > 0 {
		return f.rowImages[0]
	}
	return f.first(f.aligner.primary)
}

// warnIfImagesMisaligned compares each image of a row with the primary image.
func (a *aligner) warnIfImagesMisaligned(f Frames, sample int) {
	primary := f.primaryImage()
	for _, other := range f.rowImages {
		a.compare(primary, other, sample)
	}
}

// Of returns the frame for an image in a column: the size of the largest image of the row that has the same
// crop settings and aspect ratio. It returns zero if the column shares no crop. If file is nil, the column's
// first image is meant. See pipeline.Frames.Of.
func (f Frames) Of(column string, file []byte) image.Point {
	if f.aligner == nil || f.aligner.crops[column] == "" {
		return image.Point{}
	}
	// For a mask, Decoder.Photo names the column of its image, which is used instead.
	imageColumn := cmp.Or(f.aligner.decoders[column].Photo, column)
	own := f.first(imageColumn)
	size := own.size
	if file != nil && !bytes.Equal(file, own.file) {
		size = uprightSize(file)
	}
	var frame rowImage
	for _, p := range f.rowImages {
		if f.aligner.crops[p.column] != f.aligner.crops[column] || p.pixels() == 0 {
			continue
		}
		if !sameAspect(p.size, size) { // an unknown (zero) size matches every aspect ratio
			continue
		}
		if f.aligner.isBetterFrame(p, frame) {
			frame = p
		}
	}
	return frame.size
}

// isBetterFrame reports whether p should replace other as the frame of a crop. The larger image wins, except
// that with Options.Whole, a JPEG file always wins over other formats. Saved states depend on that exception.
func (a *aligner) isBetterFrame(p, other rowImage) bool {
	if a.whole && p.isJPEG() != other.isJPEG() {
		return p.isJPEG()
	}
	return p.pixels() > other.pixels()
}

// first returns the first image in a column, or the zero value if there is none.
func (f Frames) first(column string) rowImage {
	i := slices.IndexFunc(f.rowImages, func(p rowImage) bool { return p.column == column })
	if i < 0 {
		return rowImage{}
	}
	return f.rowImages[i]
}

// sameAspect reports whether two sizes have the same aspect ratio. Rounding may have changed each
// side by a pixel.
func sameAspect(a, b image.Point) bool {
	skew := a.X*b.Y - a.Y*b.X // 0 if a.X/a.Y equals b.X/b.Y exactly
	// Changing one side by a pixel changes skew by a side of the other image, so the longest side is the tolerance.
	return max(skew, -skew) < max(a.X, a.Y, b.X, b.Y)
}

// uprightSize returns the size of an image after EXIF rotation. It returns zero for a corrupt file, and leaves
// it to the decoder to report the error.
func uprightSize(file []byte) image.Point {
	size, err := images.Decoder{Upright: true}.Size(file)
	if err != nil {
		return image.Point{}
	}
	return size
}

// rowImages returns the files of a row that may be images, without their sizes. It omits masks (mode
// "labels"), which always have the size and the crop of the primary image.
func (a *aligner) rowImages(files *batch.Batch, row int) (all []rowImage) {
	for _, c := range a.columns {
		mayHaveFiles := mayHaveImages(c) || c.Kind == "binary"
		if !mayHaveFiles || a.decoders[c.Name].Mode == images.Labels {
			continue
		}
		data := files.Column(c.Name).Row(row).Data
		isDeclaredImage := c.Kind == "image" && len(data) > 0
		if a.whole {
			all = appendImages(all, c.Name, data, 0)
		} else if isDeclaredImage || uprightSize(data).X > 0 {
			all = append(all, rowImage{column: c.Name, file: data})
		}
	}
	return all
}

// appendImages appends the images in some encoded values.
func appendImages(all []rowImage, column string, values []byte, depth int) []rowImage {
	for len(values) > 0 && depth < value.MaxDepth {
		tag, body, rest, _ := value.Next(values) // a malformed value has no tag and no rest
		switch tag {
		case value.Image, value.Photo:
			all = append(all, rowImage{column: column, file: body})
		case value.Bytes:
			if depth == 0 && uprightSize(body).X > 0 {
				all = append(all, rowImage{column: column, file: body})
			}
		case value.List, value.Fixed, value.Struct, value.Pair:
			all = appendImages(all, column, body, depth+1)
		}
		values = rest
	}
	return all
}

// compare warns if other seems to belong to the primary image, but is cropped or flipped differently. Two
// images seem to belong together if they have the same aspect ratio, or if a column is named like a training
// target.
func (a *aligner) compare(primary, other rowImage, sample int) {
	if primary.pixels() == 0 || other.column == primary.column || a.warnings.warned(other.column) {
		return
	}
	size := cmp.Or(other.size, primary.size) // an unreadable image is assumed to have the primary image's size
	sameRatio := sameAspect(primary.size, size)
	sameCropKey := a.crops[other.column] != "" && a.crops[other.column] == a.crops[primary.column]
	belongTogether := sameRatio || isTargetImage(other.column) || isTargetImage(primary.column)
	if !belongTogether {
		return
	}
	primaryDecoder, otherDecoder := a.decoders[primary.column], a.decoders[other.column]
	if op := primaryDecoder.Augment.Geometric(); op != "" { // an augmentation that moves pixels, such as a rotation
		a.warnings.warn(other.column, fmt.Sprintf(
			"column %q is not transformed by the %s operation that is applied to column %q, "+
				"so the images will be misaligned; if they must stay aligned, remove that operation from Images.Augment",
			other.column, op, primary.column))
		return
	}
	sameFlip := (primaryDecoder.Flip == nil) == (otherDecoder.Flip == nil)
	sharesFrame := sameRatio && sameCropKey
	isAligned := sameFlip && (sharesFrame || sameRegion(primaryDecoder, otherDecoder, primary.size, size, sample))
	if isAligned {
		return
	}
	// If images of equal size would be aligned, the aspect ratio is the only problem.
	if sameFlip && !sameRatio && sameRegion(primaryDecoder, otherDecoder, primary.size, primary.size, sample) {
		a.warnings.warn(other.column, fmt.Sprintf(
			"the image in column %q (%d×%d pixels) has a different aspect ratio than the %d×%d image in column %q, "+
				"so they are cropped to different regions; if they must stay aligned, "+
				"store them with the same aspect ratio, or use crop=\"whole\" in Config.Images",
			other.column, size.X, size.Y, primary.size.X, primary.size.Y, primary.column))
		return
	}
	a.warnings.warn(other.column, fmt.Sprintf(
		`column %q is not cropped and flipped in the same way as column %q, so the images will be misaligned; `+
			`if they must stay aligned, set a size and the same crop and flip for both in Config.Images `+
			`(for masks, use mode="labels")`,
		other.column, primary.column))
}

// sameRegion reports whether two decoders crop the same relative area from two images, up to rounding.
func sameRegion(first, second images.Decoder, firstSize, secondSize image.Point, sample int) bool {
	// Part returns the crop rectangle. If it fails because a decoder keeps the size, it returns the whole image.
	a, _, _ := first.Part(firstSize, 0, sample)
	b, _, _ := second.Part(secondSize, 0, sample)
	// near reports whether pos1/side1 equals pos2/side2, allowing an error of one pixel in each image.
	near := func(pos1, side1, pos2, side2 int) bool {
		return math.Abs(float64(pos1*side2-pos2*side1)) <= float64(side1+side2)
	}
	sameX := near(a.Min.X, firstSize.X, b.Min.X, secondSize.X) && near(a.Max.X, firstSize.X, b.Max.X, secondSize.X)
	sameY := near(a.Min.Y, firstSize.Y, b.Min.Y, secondSize.Y) && near(a.Max.Y, firstSize.Y, b.Max.Y, secondSize.Y)
	return sameX && sameY
}

func misalignedWarning(name string) string {
	return fmt.Sprintf("column %q appears to contain masks or coordinates, "+
		"but is not cropped and flipped along with the images; for masks of the same size as the image, %s; "+
		"for coordinates and other arrays, crop and flip both columns in a transform", name, labelsAdvice)
}

// warnOfSpatialColumns warns about columns whose name or type suggests masks or coordinates, unless they are decoded
// in mode "labels".
func (a *aligner) warnOfSpatialColumns(columns []shards.Column) {
	for _, c := range columns {
		if isSpatial(c) && a.decoders[c.Name].Mode != images.Labels {
			a.warnings.warn(c.Name, misalignedWarning(c.Name))
		}
	}
}

// inspect warns about masks and boxes that can only be recognized from the values of a row.
func (a *aligner) inspect(files *batch.Batch, row int, primarySize image.Point) {
	for _, c := range a.columns {
		d, decoded := a.decoders[c.Name]
		if d.Mode == images.Labels || a.warnings.warned(c.Name) {
			continue
		}
		found := "" // the name of the suspicious column, or of a field in it
		data := files.Column(c.Name).Row(row).Data
		switch {
		case c.Kind == "number" || c.Kind == "bool":
			if hasImageSize(c.Shape, primarySize) {
				found = c.Name
			}
		case c.Kind == "image", c.Kind == "binary" && decoded:
			// Images are checked by compare.
		case c.Kind == "binary" && isCoordinates(c.Name, 2): // named like a 2-D array, such as a depth map
			found = c.Name
		case a.whole: // search the fields of a nested value, starting at depth 0
			found = findCoordinates(c.Name, data, 0, 0)
		default: // search text, such as JSON or XML
			found = findInText(c.Name, data, 0)
		}
		if found != "" {
			a.warnings.warn(c.Name, misalignedWarning(found))
		}
	}
}

package imaging

import (
	"cmp"
	"fmt"
	"image"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file has the aligner's warnings, and does not affect the output. Each row has a primary image. If that is
// cropped or flipped, the row's other images, masks and coordinates must be changed in the same way.

// warnIfImagesMisaligned warns about related images in a row that are not cropped and flipped like the row's main
// image.
func (a *aligner) warnIfImagesMisaligned(f Frames, sample int) {
	primary := f.primaryImage()
	for _, other := range f.rowImages {
		a.checkAlignment(primary, other, sample)
	}
}

// primaryImage returns the row's main image, to which masks and coordinates refer. If no column is designated as
// primary, it uses the row's first image. It returns the zero value if there is no such image.
func (f Frames) primaryImage() rowImage {
	if f.aligner.primary == "" && len(f.rowImages) > 0 {
		return f.rowImages[0]
	}
	return f.firstImage(f.aligner.primary)
}

// checkAlignment warns if two images in a row appear to be related, but are cropped or flipped differently. Images
// count as related if they have the same aspect ratio, or if either column's name suggests a prediction target.
func (a *aligner) checkAlignment(primary, other rowImage, sample int) {
	if primary.pixels() == 0 { // the primary image is missing or unreadable
		return
	}
	if other.column == primary.column || a.warnings.warned(other.column) {
		return
	}
	other.size = cmp.Or(other.size, primary.size) // an unreadable image is assumed to have the primary image's size
	sameRatio := sameAspect(primary.size, other.size)
	belongTogether := sameRatio || isTargetImage(other.column) || isTargetImage(primary.column)
	if !belongTogether {
		return
	}
	if message := a.describeMisalignment(primary, other, sample); message != "" {
		a.warnings.warn(other.column, message)
	}
}

// describeMisalignment returns the warning for two images that are cropped or flipped differently, or "" if
// they stay aligned.
func (a *aligner) describeMisalignment(primary, other rowImage, sample int) string {
	primaryDecoder, otherDecoder := a.decoders[primary.column], a.decoders[other.column]
	if op := primaryDecoder.Augment.Geometric(); op != "" { // an augmentation that moves pixels, such as a rotation
		return fmt.Sprintf("column %q is not transformed by the %s operation that is applied to column %q, "+
			"so the images will be misaligned; if they must stay aligned, remove that operation from Images.Augment",
			other.column, op, primary.column)
	}
	sameFlip := (primaryDecoder.Flip == nil) == (otherDecoder.Flip == nil)
	sameRatio := sameAspect(primary.size, other.size)
	sharesCrop := a.cropKeys[other.column] != "" && a.cropKeys[other.column] == a.cropKeys[primary.column]
	if sameFlip {
		switch {
		case sameRatio && sharesCrop:
			return ""
		case cropsSameRegion(primaryDecoder, otherDecoder, primary.size, other.size, sample):
			return ""
		case !sameRatio && cropsSameRegion(primaryDecoder, otherDecoder, primary.size, primary.size, sample):
			// Images of equal size would be aligned, so the aspect ratio is the only problem.
			return fmt.Sprintf(
				"the image in column %q (%d×%d pixels) has a different aspect ratio than the %d×%d image in column %q, "+
					"so they are cropped to different regions; if they must stay aligned, "+
					"store them with the same aspect ratio, or use crop=\"whole\" in Config.Images",
				other.column, other.size.X, other.size.Y, primary.size.X, primary.size.Y, primary.column)
		}
	}
	return fmt.Sprintf(`column %q is not cropped and flipped in the same way as column %q, so the images will be misaligned; `+
		`if they must stay aligned, set a size and the same crop and flip for both in Config.Images `+
		`(for masks, use mode="labels")`,
		other.column, primary.column)
}

// cropsSameRegion reports whether two decoders crop the same relative area from two images, up to rounding.
func cropsSameRegion(first, second images.Decoder, firstSize, secondSize image.Point, sample int) bool {
	// Part returns the crop rectangle, the flip and an error. The error is ignored because a decoder that neither
	// crops nor resizes reports a size mismatch, but still returns the right rectangle: the whole image.
	const epoch = 0 // any epoch will do, as long as both decoders get the same one
	a, _, _ := first.Part(firstSize, epoch, sample)
	b, _, _ := second.Part(secondSize, epoch, sample)
	// near reports whether pos1/side1 equals pos2/side2, allowing an error of one pixel in each image.
	near := func(pos1, side1, pos2, side2 int) bool {
		return math.Abs(float64(pos1*side2-pos2*side1)) <= float64(side1+side2)
	}
	sameX := near(a.Min.X, firstSize.X, b.Min.X, secondSize.X) && near(a.Max.X, firstSize.X, b.Max.X, secondSize.X)
	sameY := near(a.Min.Y, firstSize.Y, b.Min.Y, secondSize.Y) && near(a.Max.Y, firstSize.Y, b.Max.Y, secondSize.Y)
	return sameX && sameY
}

// warnAboutSpatialColumns warns about columns whose name or type suggests masks or coordinates, because these are not
// cropped and flipped with the images. It skips columns declared as masks (mode "labels"), which are kept aligned,
// and boxes, which checkBoxes decides about.
func (a *aligner) warnAboutSpatialColumns(columns []storage.Column) {
	for _, c := range columns {
		if looksLikeAnnotation(c) && !namesBoxes(c.Name) && a.decoders[c.Name].Mode != images.Labels {
			a.warnings.warn(c.Name, misalignedWarning(c.Name))
		}
	}
}

// warnAboutSpatialValues inspects the values in one row, and warns about masks or coordinates that will not be cropped
// and flipped with the image. primarySize is the size of the row's main image.
func (a *aligner) warnAboutSpatialValues(encoded *batch.Batch, row int, primarySize image.Point) {
	for _, c := range a.columns {
		if a.decoders[c.Name].Mode == images.Labels || a.warnings.warned(c.Name) {
			continue
		}
		if name := a.findAnnotation(c, encoded.Column(c.Name).Row(row).Data, primarySize); name != "" && !namesBoxes(name) {
			a.warnings.warn(c.Name, misalignedWarning(name))
		}
	}
}

// findAnnotation looks for a segmentation mask or image coordinates in data, a single value from column c. It returns
// the name of the column or nested field that contains them, or "" if it finds none.
func (a *aligner) findAnnotation(c storage.Column, data []byte, primarySize image.Point) string {
	_, hasDecoder := a.decoders[c.Name]
	switch {
	case c.Kind == "number" || c.Kind == "bool":
		return nameIf(c.Name, hasImageSize(c.Shape, primarySize))
	case c.Kind == "image", c.Kind == "binary" && hasDecoder:
		return "" // images are checked by checkAlignment
	case c.Kind == "binary" && looksLikeCoordinates(c.Name, imageDimensions): // named like a depth map, for example
		return c.Name
	case a.whole: // with Options.Whole, data is a nested value in binary form rather than text
		return findCoordinates(c.Name, data, 0, 0)
	}
	return findCoordinatesInText(c.Name, data, 0) // JSON or XML, for example
}

func misalignedWarning(name string) string {
	return fmt.Sprintf("column %q appears to contain masks or coordinates, "+
		"but is not cropped and flipped along with the images; for masks of the same size as the image, %s; "+
		"for coordinates and other arrays, crop and flip both columns in a transform", name, labelsAdvice)
}

package imaging

import (
	"bytes"
	"image"
	"slices"

	"github.com/shardfeed/shardfeed/internal/images"
)

// Frames describes how the images of one row share a random crop. The crop is chosen for the largest image, and then
// scaled to the others. The size of that largest image is called the frame. The zero Frames shares nothing.
type Frames struct {
	// Err is set if the row must not be decoded, because its boxes would no longer match its image.
	Err error

	aligner   *aligner // has the crop settings of all columns; nil in the zero Frames
	rowImages []rowImage
}

// Of returns the reference size for choosing an image's random crop: the size of the largest image in the row with
// the same crop settings and aspect ratio. It returns zero if the column does not share a crop. A nil file selects
// the column's first image.
func (f Frames) Of(column string, file []byte) image.Point {
	if f.aligner == nil {
		return image.Point{}
	}
	cropKey := f.aligner.cropKeys[column] // equal for columns with the same crop settings
	if cropKey == "" {
		return image.Point{}
	}
	size := f.sizeOf(column, file)
	var best rowImage
	for _, candidate := range f.rowImages {
		isUnreadable := candidate.pixels() == 0
		if f.aligner.cropKeys[candidate.column] != cropKey || isUnreadable {
			continue
		}
		// If the requested image is itself unreadable, size is zero, which matches every aspect ratio.
		if sameAspect(candidate.size, size) && f.aligner.isBetterReference(candidate, best) {
			best = candidate
		}
	}
	return best.size
}

// sizeOf returns the dimensions of the encoded image in file. If file is nil, it uses the first image in column. For a
// column of segmentation masks, it uses the first image in the column that the masks annotate.
func (f Frames) sizeOf(column string, file []byte) image.Point {
	imageColumn := column
	if labeledColumn := f.aligner.decoders[column].Photo; labeledColumn != "" { // column has masks
		imageColumn = labeledColumn
	}
	first := f.firstImage(imageColumn)
	if file == nil {
		return first.size
	}
	if isAlreadyMeasured := bytes.Equal(file, first.file); isAlreadyMeasured {
		return first.size
	}
	return uprightSize(file)
}

// isBetterReference reports whether img is preferable to other as the reference image for choosing a shared random
// crop. Normally the larger image is preferred. If decoding is left to the caller, JPEG files take precedence
// regardless of size, so that runs resumed from existing checkpoints get the same crops.
func (a *aligner) isBetterReference(img, other rowImage) bool {
	if a.whole && img.isJPEG() != other.isJPEG() {
		return img.isJPEG()
	}
	return img.pixels() > other.pixels()
}

// firstImage returns the first image in a column, or the zero value if there is none.
func (f Frames) firstImage(column string) rowImage {
	i := slices.IndexFunc(f.rowImages, func(img rowImage) bool { return img.column == column })
	if i < 0 {
		return rowImage{}
	}
	return f.rowImages[i]
}

// rowImage is one encoded image in a row.
type rowImage struct {
	column string
	file   []byte
	size   image.Point // width and height; zero if unknown or if the header cannot be decoded
}

func (img rowImage) isJPEG() bool { return bytes.HasPrefix(img.file, []byte("\xff\xd8")) }

func (img rowImage) pixels() int { return img.size.X * img.size.Y }

// sameAspect reports whether sizes a and b have the same aspect ratio, allowing for one pixel of rounding error.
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

package engine

import (
	"image"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/imaging"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Images configures how image files are decoded. By default, they become RGB pixels of type uint8, rotated
// according to their EXIF orientation.
//
// Random augmentations depend only on the seed, the epoch and the sample. [Dataset.Weighted] and [Mix] can repeat a
// sample within an epoch, so with them, augmentations also depend on the step.
//
// Images in one row that have the same random crop settings and aspect ratio are cropped to the same region, even
// if their resolutions differ.
//
// A column of grayscale or palette images with a name such as "mask" or "segmentation" is decoded as
// images.Labels, unless Mode is set. Reading fails if an image is resized, cropped or flipped, and a column such
// as "bbox" would no longer match it.
type Images struct {
	// Height and Width set the output size. If they are 0, each image keeps its size. The column is then ragged,
	// and an extra column such as "image:size" contains the height and width of each image.
	Height, Width int
	// Crop chooses the part that is resized: "center" (the default), "random" as torchvision's
	// RandomResizedCrop, or "whole". With "none", an image of another size is an error.
	Crop string
	// Scale and Ratio limit the share of the area and the aspect ratio of a random crop. Each is nil
	// or has two numbers. The defaults are 0.08 to 1, and 3/4 to 4/3.
	Scale, Ratio []float64
	// Resize is the length to which the shorter side is resized before a center crop, such as 256.
	Resize int
	// Flip flips half of the images horizontally.
	Flip bool

	// Planar, Interpolation, Mode, Type, Mean and Std have the same meaning as in images.Decoder.
	Planar        bool
	Interpolation images.Interpolation
	Mode          images.Mode
	Type          batch.Type
	Mean, Std     []float64

	// Augment runs after the crop and the flip, as images.Decoder.Augment does. Each column has
	// its own random choices. Operations that move pixels, such as RandAugment, are rejected if
	// the rows also have masks, coordinates or other images.
	Augment augment.List `json:",omitempty"`

	// Encoded puts the undecoded files into the batches, for a program that decodes them itself.
	Encoded bool
	// Columns sets options per column. An entry overrides all other fields for its column. It may also name a
	// binary column that contains image files.
	//
	// A column in the mode images.Labels, such as a segmentation mask, may contain files or arrays. It is
	// cropped and flipped like the row's main image, and has the same size unless you set one. If a row has
	// several images, the main one is the first that is resized or flipped. Among those, any column that is
	// named like a mask, such as "seg" or "depth", comes last.
	Columns map[string]Images
}

// Decoder returns the decoder that a pipeline with this seed uses for the columns that have no options
// of their own. Only a program that decodes the files itself needs it.
func (im Images) Decoder(seed uint64) (images.Decoder, error) { return im.options().Decoder(seed) }

// Decoders returns the decoders that a pipeline with this seed uses for a table, by column. Columns of
// the kind "value" get one too, since their values may contain images. Only a program that decodes the
// files itself needs it.
func (im Images) Decoders(seed uint64, columns []storage.Column) (map[string]images.Decoder, error) {
	return im.options().Decoders(seed, columns)
}

// options converts im to the equivalent imaging.Options.
func (im Images) options() imaging.Options {
	o := imaging.Options{
		Height:        im.Height,
		Width:         im.Width,
		Crop:          im.Crop,
		Scale:         im.Scale,
		Ratio:         im.Ratio,
		Resize:        im.Resize,
		Flip:          im.Flip,
		Planar:        im.Planar,
		Interpolation: im.Interpolation,
		Mode:          im.Mode,
		Type:          im.Type,
		Mean:          im.Mean,
		Std:           im.Std,
		Augment:       im.Augment,
		Encoded:       im.Encoded,
		Columns:       map[string]imaging.Options{},
	}
	for name, column := range im.Columns {
		column.Columns = nil // nested per-column options are ignored
		o.Columns[name] = column.options()
	}
	return o
}

// Frames says how the images of one row share a random crop. It has nothing to do with the frames of a
// video. The zero Frames shares nothing. Only a program that decodes the files itself needs it: see
// [Pipeline.Frames].
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
type Frames struct{ row imaging.Frames }

// Err returns an error if the row's boxes would no longer match its image after decoding.
func (f Frames) Err() error { return f.row.Err }

// Of returns the value of images.Decoder.Frame for an image file of a column. That is the size of a reference
// image, in which the random crop is chosen before it is scaled to the file. If file is nil, it stands for the
// column's first image. The result is zero if the column shares no random crop.
//
// The reference is the row's largest image with the same aspect ratio and crop settings. With Options.Whole, a
// JPEG file is preferred even to a larger image in a different format, so that saved runs keep their crops.
func (f Frames) Of(column string, file []byte) image.Point { return f.row.Of(column, file) }

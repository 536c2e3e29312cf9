package pipeline

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/engine"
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
func (im Images) Decoder(seed uint64) (images.Decoder, error) {
	d, err := mirror.To[engine.Images](im).Decoder(seed)
	return images.Decoder(d), err
}

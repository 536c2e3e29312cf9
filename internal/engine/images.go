package engine

import (
	"image"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/imaging"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Images mirrors pipeline.Images, which documents the fields that both have.
type Images struct {
	Height, Width int
	Crop          string
	Scale, Ratio  []float64
	Resize        int
	Flip          bool

	Planar        bool
	Interpolation images.Interpolation
	Mode          images.Mode
	Type          batch.Type
	Mean, Std     []float64

	Augment augment.List `json:",omitempty"`

	Encoded bool
	Columns map[string]Images
}

// Decoder implements pipeline.Images.Decoder.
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

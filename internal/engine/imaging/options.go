package imaging

import (
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// This file decides which columns get a decoder, and with which options. One column is the row's primary image.
// A column in mode "labels" is a segmentation mask, and gets the primary image's crop and flip.

// Images mirrors pipeline.Images, which documents the fields. Result directories store a hash of the names of this
// type and its fields, so they must not change.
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
	Augment       augment.List `json:",omitempty"`
	Encoded       bool
	Columns       map[string]Images

	// followers has the options of the masks that have no entry in Columns, if their image has one.
	followers map[string]Images
}

// movesPixels reports whether the options resize or flip images, which changes the coordinates of pixels.
func (o Images) movesPixels() bool { return o.Height > 0 || o.Flip }

// ChangesPixels reports whether the options resize, flip, convert or augment images, or have per-column entries.
func (o Images) ChangesPixels() bool {
	converts := o.Mode != "" || o.Type != 0
	transforms := o.movesPixels() || len(o.Augment) > 0
	return converts || transforms || len(o.Columns) > 0
}

// forColumn returns the image options for column: its entry in o.Columns if there is one, and otherwise the top-level
// options. hasOwnOptions reports whether the entry exists.
func (o Images) forColumn(column string) (options Images, hasOwnOptions bool) {
	options, hasOwnOptions = o.Columns[column]
	if !hasOwnOptions {
		options = o
	}
	if follower, ok := o.followers[column]; ok {
		options = follower
	}
	options.Columns, options.followers = nil, nil
	return options, hasOwnOptions
}

// Decoder returns the decoder for the columns that have no options of their own.
func (o Images) Decoder(seed uint64) (images.Decoder, error) {
	d, err := o.decoder(seed)
	if err != nil {
		return d, fmt.Errorf("pipeline: %w", err)
	}
	return d, nil
}

// Decoders returns a decoder for each column that may contain images or masks, or that has its own options. It skips
// columns with the Encoded option, which are left undecoded.
func (o Images) Decoders(seed uint64, columns []storage.Column) (map[string]images.Decoder, error) {
	if err := o.checkColumns(columns); err != nil {
		return nil, err
	}
	o = o.withMasksFollowingImage(columns)
	all := map[string]images.Decoder{}
	primary := o.primaryColumn(columns)
	primaryOptions, _ := o.forColumn(primary) // the top-level options, if there is no primary image
	// Validate primaryOptions before the masks inherit them, so that an error names the column that sets them.
	if _, err := primaryOptions.decoder(seed); err != nil {
		return nil, fmt.Errorf("pipeline: column %q: %w", primary, err)
	}
	// Masks inherit the size, crop and flip of the primary image. If there is none, they inherit those of the top-level
	// options, provided that these resize or flip.
	masksInherit := primary != "" || primaryOptions.movesPixels()
	for _, c := range columns {
		options, hasOwnOptions := o.forColumn(c.Name)
		applies := hasOwnOptions || mayHaveImages(c)
		if !applies || options.Encoded {
			continue
		}
		var d images.Decoder
		var err error
		if options.Mode == images.Labels && masksInherit {
			d, err = options.maskDecoder(primaryOptions, seed)
			d.Photo = primary // the column of the image that the mask belongs to
		} else {
			d, err = options.decoder(seed)
		}
		if err != nil {
			return nil, fmt.Errorf("pipeline: column %q: %w", c.Name, err)
		}
		d.Column = c.Name
		all[c.Name] = d
	}
	if err := o.checkAugment(columns, all); err != nil {
		return nil, err
	}
	return all, nil
}

// mayHaveImages reports whether column c holds encoded images, or nested values that could contain images.
func mayHaveImages(c storage.Column) bool { return c.Kind == "image" || c.Kind == "value" }

// primaryColumn chooses the image column whose crop and flip also apply to segmentation masks, or returns "" if there
// is none. It prefers columns that are resized or flipped, and then those not named like a mask. Ties go to the first.
func (o Images) primaryColumn(columns []storage.Column) (name string) {
	best := 0
	for _, c := range columns {
		options, hasOwnOptions := o.forColumn(c.Name)
		isBinaryWithOptions := hasOwnOptions && c.Kind == "binary"
		hasFiles := c.Kind == "image" || isBinaryWithOptions
		decodesAsImage := options.Mode != images.Labels && !options.Encoded
		if !hasFiles || !decodesAsImage {
			continue
		}
		score := 1 // the weights below rank the preferences, and a tie goes to the earlier column
		if options.movesPixels() {
			score += 2
		}
		if !isNamedLikeMask(c.Name) {
			score++
		}
		if score > best {
			name, best = c.Name, score
		}
	}
	return name
}

package imaging

import (
	"cmp"
	"errors"
	"fmt"
	"image"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file turns the options of one column into an images.Decoder, and classifies what a decoder does.

// decoder validates the options, and returns a decoder for them.
func (o Images) decoder(seed uint64) (images.Decoder, error) {
	d := images.Decoder{
		Height: o.Height, Width: o.Width, Resize: o.Resize, Interpolation: o.Interpolation, Upright: true,
		Planar: o.Planar, Mode: o.Mode, Type: o.Type, Mean: o.Mean, Std: o.Std,
	}
	random := func(epoch, sample int) *rand.Rand { return sampler.Rand(seed, epoch, sample) }
	if o.Flip {
		d.Flip = random
	}
	if len(o.Augment) > 0 {
		d.Augment = o.Augment
		d.AugmentRand = random
	}
	if err := o.checkSizeAndCrop(); err != nil {
		return d, err
	}
	switch {
	case o.Crop == "random":
		var scale, ratio [2]float64 // zero selects the default range
		copy(scale[:], o.Scale)
		copy(ratio[:], o.Ratio)
		d.Crop = images.RandomWithin(random, scale, ratio)
	case o.Crop == "whole" && o.Height > 0:
		d.Crop = func(_, _ int, from, _ image.Point) image.Rectangle { return image.Rectangle{Max: from} }
	case o.Crop != "none" && o.Height > 0 && o.Resize == 0:
		// This is "center", the default: the largest centered region that has the output's aspect ratio.
		// With Resize, the decoder needs no Crop, because it takes the center of the resized image by default.
		d.Crop = images.Center(0)
	}
	// Let the decoder validate the remaining options, and rewrite its error to use the public option names.
	encodedFiles := batch.Field{Name: "image", Type: batch.Uint8, Shape: []int{-1}} // a stand-in for a real column
	if _, err := decodedFields(d, encodedFiles); err != nil {
		message := strings.TrimPrefix(err.Error(), "images: ")
		return d, errors.New(strings.ReplaceAll(message, "Decoder.", "Images."))
	}
	return d, nil
}

// maskDecoder returns a decoder for a segmentation mask with options o. The mask is cropped and flipped like the
// image that it annotates, according to imageOpts. It returns an error if the two sets of options conflict.
func (o Images) maskDecoder(imageOpts Images, seed uint64) (images.Decoder, error) {
	if option := o.conflictingOption(imageOpts); option != "" {
		return images.Decoder{}, fmt.Errorf("the mask and its image have different values for Images.%s; "+
			"set the option only for the image, and the mask will use the same value", option)
	}
	o.Crop, o.Scale, o.Ratio = imageOpts.Crop, imageOpts.Scale, imageOpts.Ratio
	o.Resize = imageOpts.Resize
	o.Flip = imageOpts.Flip
	if o.Height == 0 && o.Width == 0 {
		o.Height, o.Width = imageOpts.Height, imageOpts.Width
	}
	d, err := o.decoder(seed)
	if crop := d.Crop; crop != nil {
		// A crop depends on the output size. Pass the primary image's, so that the mask gets the same region.
		d.Crop = func(epoch, sample int, from, _ image.Point) image.Rectangle {
			return crop(epoch, sample, from, image.Pt(imageOpts.Width, imageOpts.Height))
		}
	}
	return d, err
}

// conflictingOption compares a segmentation mask's options, o, with imageOpts. It returns the name of the first
// option that would misalign the mask with its image, or "" if there is none.
func (o Images) conflictingOption(imageOpts Images) (option string) {
	// A mask may have a different output size than its image, but only if the image's crop is scaled directly to
	// an output size, without Resize. The same crop can then be scaled to the mask's size.
	sizeDiffers := o.Height != 0 && (o.Height != imageOpts.Height || o.Width != imageOpts.Width)
	cropIsScalable := imageOpts.Height != 0 && imageOpts.Resize == 0
	switch {
	case o.Crop != "" && o.Crop != cmp.Or(imageOpts.Crop, "center"):
		return "Crop"
	case o.Scale != nil && !slices.Equal(o.Scale, imageOpts.Scale):
		return "Scale"
	case o.Ratio != nil && !slices.Equal(o.Ratio, imageOpts.Ratio):
		return "Ratio"
	case o.Resize != 0 && o.Resize != imageOpts.Resize:
		return "Resize"
	case o.Flip && !imageOpts.Flip:
		return "Flip"
	case sizeDiffers && !cropIsScalable:
		return "Height"
	}
	return ""
}

// decodedFields returns the output fields that d produces from field f: one for the pixels and, if the images are not
// resized, one for their sizes.
func decodedFields(d images.Decoder, f batch.Field) ([]batch.Field, error) {
	d.Column = f.Name
	d.Photo = "" // for a mask, Photo names the column of its image; clear it, since the layout below lacks that column
	layout, err := batch.NewLayout([]batch.Field{f}, 0)
	if err == nil {
		layout, err = d.Layout(layout)
	}
	return layout.Fields(), err
}

func anyDecoder(decoders map[string]images.Decoder, match func(images.Decoder) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(decoders)), match)
}

func augments(d images.Decoder) bool { return len(d.Augment) > 0 }

func resizes(d images.Decoder) bool { return d.Crop != nil || d.Resize > 0 }

// movesPixels reports whether d applies a geometric transform, such as cropping, resizing, flipping or rotating.
func movesPixels(d images.Decoder) bool {
	return resizes(d) || d.Flip != nil || d.Augment.Geometric() != ""
}

// interpolates reports whether d blends neighboring pixels when resizing, which would corrupt the class IDs in a mask.
func interpolates(d images.Decoder) bool { return resizes(d) && d.Interpolation != images.Nearest }

package images

import (
	"cmp"
	"errors"
	"fmt"
	"image"
	"image/jpeg"
	"image/png"
	"io"
	"math/rand/v2"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Decoder decodes a column of image files. Package shards/images documents its fields and methods. That package
// converts its own Decoder to this type, so both must have the same fields in the same order.
type Decoder struct {
	Column        string
	Height, Width int
	Planar        bool
	Crop          Crop
	Flip          func(epoch, sample int) *rand.Rand
	Upright       bool
	MaxPixels     int
	Alloc         batch.Allocator
	Resize        int
	Interpolation Interpolation
	Mode          Mode
	Type          batch.Type
	Mean, Std     []float64
	Photo         string
	Frame         image.Point
	Augment       augment.List
	AugmentRand   func(epoch, sample int) *rand.Rand
}

// Decode decodes an image file into dst, which must have the size of one output image.
func (d Decoder) Decode(dst, file []byte, epoch, sample int) error {
	if d.Height < 1 || d.Width < 1 {
		return fmt.Errorf("images: invalid Width %d or Height %d: both must be positive", d.Width, d.Height)
	}
	if err := d.validate(); err != nil {
		return err
	}
	if pixel := d.Mode.channels() * d.valueType().Size(); len(dst)%(pixel*d.Width) != 0 || len(dst)/(pixel*d.Width) != d.Height {
		return fmt.Errorf("images: destination buffer has %d bytes, but the image requires %d×%d×%d bytes",
			len(dst), d.Height, d.Width, pixel)
	}
	f, err := d.open(file)
	if err != nil {
		return err
	}
	region, out, err := d.planResize(f.orientation.size(f.size), epoch, sample)
	if err != nil {
		return err
	}
	if len(d.Augment) > 0 {
		return d.decodeAugmented(dst, f, region, out, d.augmentSeed(epoch, sample))
	}
	c := codecPool.Get().(*codec)
	defer codecPool.Put(c)
	if err := c.decode(dst, f, region, out); err != nil {
		return wrapDecodeError(err)
	}
	return nil
}

// Part returns the region that Decode crops from an image of the given size, and whether Decode flips it.
func (d Decoder) Part(size image.Point, epoch, sample int) (part image.Rectangle, flip bool, err error) {
	exact, flip, err := d.subpixelRegion(size, epoch, sample)
	return roundOutToPixels(exact), flip, err
}

// subpixelRegion returns the region to crop from an image of the given size, in units of 1/256 pixel, and whether to
// flip it.
func (d Decoder) subpixelRegion(size image.Point, epoch, sample int) (region image.Rectangle, flip bool, err error) {
	region = scaleRect(image.Rectangle{Max: size}, subpixels)
	if d.Crop != nil {
		region, err = d.chooseCrop(size, epoch, sample)
	} else if d.Resize > 0 {
		region = scaleRect(Center(d.Resize)(epoch, sample, size, image.Pt(d.Width, d.Height)), subpixels)
	} else if size != image.Pt(d.Width, d.Height) {
		err = fmt.Errorf("images: image size is %d×%d, expected %d×%d; set Crop to resize images",
			size.X, size.Y, d.Width, d.Height)
	}
	if err != nil {
		return region, false, err
	}
	return region, d.Flip != nil && tossCoin(d.Flip(epoch, sample)), nil
}

// Size returns the size in pixels of the image in a file. It reads only the header.
func (d Decoder) Size(file []byte) (image.Point, error) {
	f, err := d.open(file)
	return f.orientation.size(f.size), err
}

// open parses the header of an image file, including the EXIF orientation if it is needed. It returns an error if the
// image is invalid or exceeds the decoder's limits.
func (d Decoder) open(file []byte) (source, error) {
	f, err := openSource(file)
	if err != nil {
		return f, wrapDecodeError(err)
	}
	if f.exif != nil && (d.Upright || f.alwaysUpright) {
		f.orientation = parseOrientation(f.exif(file))
	}
	return f, d.checkLimits(f)
}

// tossCoin returns true with probability 0.5. Decoder.Crop may see the same random numbers as r, so they are hashed
// to make the result independent of the crop.
func tossCoin(r *rand.Rand) bool { return rand.New(rand.NewPCG(r.Uint64(), r.Uint64())).IntN(2) == 0 }

// wrapDecodeError converts a decoding error into a user-facing error, with advice where possible.
func wrapDecodeError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("images: the file is truncated")
	}
	if errors.Is(err, errTIFFSampleFormat) || errors.Is(err, errTIFFChannels) {
		return fmt.Errorf("images: cannot decode the image: %w; remove the column's size, mode, type and layout options, "+
			"and decode it yourself in a transform", err)
	}
	_, isUnsupportedJPEG := errors.AsType[jpeg.UnsupportedError](err)
	_, isUnsupportedPNG := errors.AsType[png.UnsupportedError](err)
	if isUnsupportedJPEG || isUnsupportedPNG || strings.Contains(err.Error(), "unsupported") { // other decoders have only the word
		return fmt.Errorf("images: %w; convert the image to PNG so that it can be decoded", err)
	}
	return fmt.Errorf("images: %w", err)
}

const (
	// maxTypicalScans is the number of scans above which a JPEG file is considered suspicious. For a progressive
	// image, libjpeg writes up to 10 scans, or 18 for CMYK.
	maxTypicalScans = 32
	// maxScannedPixels limits pixels × scans for JPEG files with more than maxTypicalScans scans. Even a scan that is
	// only a few bytes long can take 3 ns per pixel to decode.
	maxScannedPixels = 1 << 28
)

// checkLimits returns an error if image s is empty, or would take far more memory or time to decode than a normal
// image.
func (d Decoder) checkLimits(s source) error {
	limit := cmp.Or(d.MaxPixels, 1<<27)
	size, pixels := s.size, s.size.X*s.size.Y
	switch {
	case pixels < 1:
		return errors.New("images: the image has no pixels")
	case pixels > limit:
		return fmt.Errorf("images: image size %d×%d exceeds the limit of %d pixels (MaxPixels)", size.X, size.Y, limit)
	case pixels/s.maxPixelsPerByte > len(s.file):
		return fmt.Errorf("images: the file is truncated or corrupt: %d bytes is too small for a %d×%d image",
			len(s.file), size.X, size.Y)
	case s.format != jpegFormat:
		return nil
	}
	if n := countScans(s.file); n > maxTypicalScans && n > maxScannedPixels/pixels {
		return fmt.Errorf("images: JPEG file has too many scans (%d) for a %d×%d image; re-encode the image", n, size.X, size.Y)
	}
	return nil
}

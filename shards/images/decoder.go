package images

import (
	"cmp"
	"errors"
	"fmt"
	"image"
	"io"
	"math/rand/v2"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Decoder decodes a column of image files.
type Decoder struct {
	// Column is the name of the column. It must be ragged, of uint8, with a file in
	// each row. In the mode Labels it may also have arrays, whose first dimensions are
	// height and width (with Planar: the last), or lists of lists in JSON.
	Column string
	// Height and Width are the size of the decoded images in pixels.
	Height, Width int
	// Planar makes images of shape channels×Height×Width. The default is Height×Width×channels.
	Planar bool
	// Crop chooses the part of each image to use. That part is scaled to Width×Height.
	// Without Crop and Resize, all files must have Width×Height pixels.
	Crop Crop
	// Flip mirrors half of the images, left to right. Like [Random], it uses the numbers
	// of a source, such as sampler.Rand. If Flip is nil, no image is mirrored.
	Flip func(epoch, sample int) *rand.Rand
	// Upright turns images as the orientation in their EXIF data says, like
	// ImageOps.exif_transpose in Pillow. Crop gets the size of the turned image.
	Upright bool
	// MaxPixels limits the size of images. If it is 0, the limit is 1<<27, about 134
	// megapixels. Decoding takes up to 32 bytes of memory for each pixel, so set a
	// lower limit for untrusted files.
	MaxPixels int
	// Alloc allocates the memory of batches. If it is nil, they use the Go heap.
	Alloc batch.Allocator
	// Warn, if set, is called for each 16-bit gray image whose values are clipped. Several
	// goroutines may call it at once.
	Warn func(message string)

	// Resize resizes the shorter side of each image to this length, and then crops the
	// center, as torchvision's Resize and CenterCrop do. Set it instead of Crop.
	Resize int
	// Interpolation is the filter for resizing. The default is Bilinear.
	Interpolation Interpolation
	// Mode says what a pixel has. The default is RGB.
	Mode Mode
	// Type is Uint8 (the default), Uint16, Float16, BFloat16 or Float32. White is 255, 65535 or 1.
	// All but Uint8 use the 16 bits of files that have them.
	//
	// Labels are Int64 by default, and arrays keep their type. They can also be Uint8, Uint16,
	// Int16, Int32 or Float32.
	Type batch.Type
	// Mean and Std make each floating-point value (value-Mean)/Std. They have a number for each
	// channel, or one for all.
	Mean, Std []float64
	// Photo names a column of image files. If it is set, Fetch and Batches refuse a row whose
	// mask has another size than its photo. Equal sizes get equal random crops.
	Photo string
	// Frame is the size that Crop gets instead of the image's, unless it is zero. The same share
	// of the image is used, to a fraction of a pixel. So a copy of a photo in another resolution
	// shows the same part if Frame is the photo's size.
	Frame image.Point

	// Augment runs on each image after the crop and the flip, and must keep its size. Type, Mean
	// and Std apply afterwards, so the list has no conversions. RandomErasing comes last, and
	// writes its values into the normalized image.
	//
	// The operations work on 8 bits, in the modes RGB and Gray. They are refused for masks.
	// With a Frame, those that move pixels are refused.
	Augment augment.List
	// AugmentRand seeds Augment, with a source such as sampler.Rand. Columns with other names get
	// other random numbers from the same source.
	AugmentRand func(epoch, sample int) *rand.Rand
}

// Decode decodes a file into dst, which must have exactly the bytes of one image. It passes
// epoch and sample to Crop and Flip. After an error the content of dst is undefined. Decode
// may be called by several goroutines.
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
	part, to, err := d.target(f.turn.size(f.size), epoch, sample)
	if err != nil {
		return err
	}
	if len(d.Augment) > 0 {
		return d.decodeAugmented(dst, f, part, to, d.augmentSeed(epoch, sample))
	}
	c := codecs.Get().(*codec)
	defer codecs.Put(c)
	if err := c.decode(dst, f, part, to); err != nil {
		return wrong(err)
	}
	return nil
}

// Part returns the part that Decode uses of an image of this size, and whether it flips it. Use
// it to crop masks or boxes in the same way. With Resize or Frame, the part is rounded to whole pixels.
func (d Decoder) Part(size image.Point, epoch, sample int) (part image.Rectangle, flip bool, err error) {
	exact, flip, err := d.exactPart(size, epoch, sample)
	return touched(exact), flip, err
}

// exactPart is Part in fine steps.
func (d Decoder) exactPart(size image.Point, epoch, sample int) (part image.Rectangle, flip bool, err error) {
	part = scaled(image.Rectangle{Max: size}, fine)
	if d.Crop != nil {
		part, err = d.cropped(size, epoch, sample)
	} else if d.Resize > 0 {
		part = scaled(Center(d.Resize)(epoch, sample, size, image.Pt(d.Width, d.Height)), fine)
	} else if size != image.Pt(d.Width, d.Height) {
		err = fmt.Errorf("images: image size is %d×%d, expected %d×%d; set Crop to resize images",
			size.X, size.Y, d.Width, d.Height)
	}
	if err != nil {
		return part, false, err
	}
	return part, d.Flip != nil && heads(d.Flip(epoch, sample)), nil
}

// Size returns the size in pixels of the image in a file. It reads only the header.
func (d Decoder) Size(file []byte) (image.Point, error) {
	f, err := d.open(file)
	return f.turn.size(f.size), err
}

// open reads the header of a file and checks it.
func (d Decoder) open(file []byte) (source, error) {
	f, err := open(file)
	if err != nil {
		return f, wrong(err)
	}
	f.warn = d.Warn
	if f.exif != nil && (d.Upright || f.upright) {
		f.turn = orientationIn(f.exif(file))
	}
	return f, d.check(f)
}

// heads tosses a coin. Crop may use the same numbers: a hash of them makes the result
// independent of the part that it chose.
func heads(r *rand.Rand) bool { return rand.New(rand.NewPCG(r.Uint64(), r.Uint64())).IntN(2) == 0 }

// wrong returns the error for a file that can't be decoded.
func wrong(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("images: the file is truncated")
	}
	if errors.Is(err, errWideTIFF) {
		return fmt.Errorf("images: %w; to get the exact values, "+
			"read the column in a transform and do not set its mode, type or layout", err)
	}
	if strings.Contains(err.Error(), "unsupported") {
		return fmt.Errorf("images: %w; convert the image to PNG", err)
	}
	return fmt.Errorf("images: %w", err)
}

const (
	// Progressive images have several scans. libjpeg writes up to 10 for a color image
	// and 18 for CMYK. Files with more than manyScans are suspicious.
	manyScans = 32
	// scanned limits the pixels of all scans in such files. A scan of a few bytes can
	// take 3 ns for each pixel.
	scanned = 1 << 28
)

// check returns an error for files that would take far more memory or time than
// normal images.
func (d Decoder) check(s source) error {
	limit := cmp.Or(d.MaxPixels, 1<<27)
	size, pixels := s.size, s.size.X*s.size.Y
	switch {
	case pixels < 1:
		return errors.New("images: the image has no pixels")
	case pixels > limit:
		return fmt.Errorf("images: image size %d×%d exceeds the limit of %d pixels (MaxPixels)", size.X, size.Y, limit)
	case pixels/s.dense > len(s.file):
		return fmt.Errorf("images: the file is truncated or corrupt: %d bytes is too small for a %d×%d image",
			len(s.file), size.X, size.Y)
	case s.format != jpegFormat:
		return nil
	}
	if n := scans(s.file); n > manyScans && n > scanned/pixels {
		return fmt.Errorf("images: JPEG file has too many scans (%d) for a %d×%d image; re-encode the image", n, size.X, size.Y)
	}
	return nil
}

package images

import (
	"context"
	"image"
	"math/rand/v2"
	"runtime"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Decoder decodes a column of image files, and optionally crops, resizes, flips and normalizes the
// images. Most programs set Column, Height, Width and Crop, and then call [Decoder.Fetch].
type Decoder struct {
	// Column is the name of the column to decode. It must be a ragged uint8 column with one image
	// file per row. In Labels mode, it may instead contain nested JSON lists, or arrays whose first
	// two dimensions (the last two, if Planar is set) are height and width.
	Column string
	// Height and Width are the size of the decoded images in pixels.
	Height, Width int
	// Planar selects the layout channels×Height×Width. The default is Height×Width×channels.
	Planar bool
	// Crop selects the region of each image that is resized to Width×Height. If neither Crop nor
	// Resize is set, every image must already have that size.
	Crop Crop
	// Flip enables horizontal flips with probability 0.5. Set it to a source of random number
	// generators, such as sampler.Rand. If Flip is nil, images are not flipped.
	Flip func(epoch, sample int) *rand.Rand
	// Upright rotates images according to their EXIF orientation, like Pillow's
	// ImageOps.exif_transpose. Crop receives the size of the rotated image.
	Upright bool
	// MaxPixels limits the size of images. If it is 0, the limit is 1<<27, about 134
	// megapixels. Decoding takes up to 32 bytes of memory for each pixel, so set a
	// lower limit for untrusted files.
	MaxPixels int
	// Alloc allocates the memory of batches. If it is nil, they use the Go heap.
	Alloc batch.Allocator

	// Resize resizes the shorter side of each image to this length, and then crops the
	// center, as torchvision's Resize and CenterCrop do. Set it instead of Crop.
	Resize int
	// Interpolation is the filter for resizing. The default is Bilinear.
	Interpolation Interpolation
	// Mode is the color mode of the output. The default is RGB.
	Mode Mode
	// Type is the element type of the output: Uint8 (the default), Uint16, Float16, BFloat16 or
	// Float32. White is 255 for Uint8, 65535 for Uint16, and 1 for the floating-point types.
	// Every type except Uint8 uses all 16 bits of a 16-bit image. With Uint8, a grayscale value above
	// 255 is an error.
	//
	// In Labels mode, Type may be Uint8, Uint16, Int16, Int32, Int64 or Float32. By default, masks
	// are decoded as Int64, but masks in an array column keep their type.
	Type batch.Type
	// Mean and Std normalize floating-point output to (value-Mean)/Std. Each has one value per
	// channel, or a single value for all channels.
	Mean, Std []float64
	// Photo is the name of the image column that the masks in Column belong to. If it is set, Fetch
	// and Batches return an error for a row whose mask and image differ in size, because random
	// crops are only the same for equal sizes.
	Photo string
	// Frame keeps the crops of paired images aligned when their resolutions differ. Set it to the
	// size of the reference image. Crop then receives Frame instead of the actual image size, and
	// its result is scaled to the actual image with subpixel precision. A zero Frame has no effect.
	Frame image.Point

	// Augment lists operations to apply to each image after the crop and the flip. The list must
	// preserve the image size. It must not contain conversions, because Type, Mean and Std are applied
	// afterwards. RandomErasing must come last, and writes its values into the normalized image.
	//
	// The operations support 8-bit images in RGB and Gray mode, and cannot be applied to masks.
	// If Frame is set, operations that move pixels are not allowed.
	Augment augment.List
	// AugmentRand is the source of random number generators for Augment, such as sampler.Rand.
	// Columns with different names are seeded differently, even if they share a source.
	AugmentRand func(epoch, sample int) *rand.Rand
}

// Fetch wraps files, a function that reads batches of image files, such as shards.Table.Read. The
// returned function reads a batch and decodes its images as [Decoder.Batches] does. Pass it to
// loader.New.
//
// At most GOMAXPROCS images are decoded concurrently across all calls, so choose the number of
// loader workers based on what the storage needs.
func (d Decoder) Fetch(files func(context.Context, batch.Step) (*batch.Batch, error)) func(context.Context, batch.Step) (*batch.Batch, error) {
	decode := d.Batches(runtime.GOMAXPROCS(0))
	return func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		in, err := files(ctx, step)
		if err != nil {
			return nil, err
		}
		defer in.Release()
		return decode(ctx, in)
	}
}

// Batches returns a function that decodes the images of a batch into a new batch, and
// copies the other columns. The caller must release both batches. At most limit images are
// decoded concurrently across all calls.
//
// If Height, Width and Crop are unset, images keep their original size. The image column is then
// ragged, and is followed by a column of sizes (see [SizeSuffix]).
//
// If a file cannot be decoded or Crop panics, the function returns a *batch.SampleError for the
// first row that failed. If Type cannot hold an image's values, it returns an ordinary error.
func (d Decoder) Batches(limit int) func(context.Context, *batch.Batch) (*batch.Batch, error) {
	return images.Decoder(d).Batches(limit)
}

// Decode decodes an image file into dst, whose length must be exactly the size of one output image.
// It passes epoch and sample to Crop and Flip. After an error, the contents of dst are undefined.
// Decode is safe for concurrent use.
func (d Decoder) Decode(dst, file []byte, epoch, sample int) error {
	return images.Decoder(d).Decode(dst, file, epoch, sample)
}

// Part returns the region that Decode crops from an image of the given size, and whether Decode flips
// it. Use Part to transform masks or bounding boxes in the same way. If Resize or Frame is set, the
// region is rounded to whole pixels.
func (d Decoder) Part(size image.Point, epoch, sample int) (part image.Rectangle, flip bool, err error) {
	return images.Decoder(d).Part(size, epoch, sample)
}

// Size returns the size in pixels of the image in a file. It reads only the header.
func (d Decoder) Size(file []byte) (image.Point, error) { return images.Decoder(d).Size(file) }

// Layout returns the layout of a decoded batch: the input layout, with the column of files replaced by
// images. If images keep their original size, the layout reserves no space for their pixels.
// Layout returns an error if Column does not contain files, or if an option is invalid.
func (d Decoder) Layout(files batch.Layout) (batch.Layout, error) {
	return images.Decoder(d).Layout(files)
}

// SizeSuffix is appended to the name of an image column to name its size column, as in "image:size".
// When images keep their original size, that column follows the image column, and contains the
// height and width of each image as int32.
const SizeSuffix = images.SizeSuffix

// Mode is a string that names the color mode of decoded images.
type Mode = images.Mode

// These are the supported modes. RGB, RGBA and Gray convert images as Pillow does.
const (
	RGB  Mode = images.RGB  // "rgb"
	RGBA Mode = images.RGBA // "rgba"
	Gray Mode = images.Gray // "gray", with one channel
	// Labels decodes segmentation masks. Each label is the pixel's gray value or palette index, and
	// is never interpolated or scaled. The output has no channel dimension.
	Labels Mode = images.Labels // "labels"
)

// Interpolation is a string that names the filter for resizing.
type Interpolation = images.Interpolation

// These filters match Pillow's, which torchvision uses. Bilinear and Bicubic apply antialiasing.
const (
	Bilinear Interpolation = images.Bilinear // "bilinear"
	Bicubic  Interpolation = images.Bicubic  // "bicubic"
	Nearest  Interpolation = images.Nearest  // "nearest"
)

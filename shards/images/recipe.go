package images

import (
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Recipe runs a list of torchvision's transforms on image files. The result is the same as
// Compose(Ops)(Image.open(file).convert("RGB")) in Python. It covers only the image transforms of a
// training recipe, and is unrelated to the benchmarks of shardfeed bench --recipes.
type Recipe struct {
	// Ops lists the transforms to apply, in order.
	Ops augment.List
	// Upright rotates images according to their EXIF orientation before Ops is applied.
	Upright bool
	// Strict makes Run return an error if Python might produce a different result or raise an
	// exception. This happens for unusual files, and for about 1 in 10,000 random crops. Only intact,
	// non-animated JPEG, PNG, WebP and 8-bit PPM files are accepted. JPEG files that the built-in decoder
	// does not handle require libjpeg-turbo, and WebP files require libwebp.
	Strict bool
	// OnlyRGB makes Run return an error for files that Pillow opens in a mode other than RGB.
	OnlyRGB bool
	// OnlyJPEG restricts Run to grayscale and RGB JPEG files, which torchvision.io and Pillow decode identically.
	OnlyJPEG bool
	// MaxPixels limits the size of input images. See [Decoder.MaxPixels].
	MaxPixels int
}

// Run decodes a file and applies the operations, using the random numbers that torchvision would use
// after torch.manual_seed(seed).
//
// If the operations succeed, Run calls alloc once, and writes the image into the returned buffer.
// The buffer must be Shape.Len bytes long, and 4-byte aligned for floating-point output.
// Run is safe for concurrent use.
func (r Recipe) Run(file []byte, seed uint64, alloc func(augment.Shape) []byte) (augment.Result, error) {
	return images.Recipe(r).Run(file, seed, alloc)
}

// ErrNotAsPillow indicates that Pillow might decode a file differently, or fail to decode it.
var ErrNotAsPillow = images.ErrNotAsPillow

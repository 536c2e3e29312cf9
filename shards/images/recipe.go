package images

import (
	"errors"
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/shards/images/augment"
	"github.com/shardfeed/shardfeed/shards/images/internal/canvas"
	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

// Recipe runs a list of torchvision's transforms on image files. The result is the same as
// Compose(Ops)(Image.open(file).convert("RGB")) in Python. It covers only the image transforms of a
// training recipe, and is not a benchmark of shardfeed bench --recipes.
type Recipe struct {
	Ops augment.List
	// Upright first turns images as the orientation in their EXIF data says.
	Upright bool
	// Strict makes it an error if Python might give another result, or raise an exception. That is
	// the case for unusual files, and for about 1 in 10,000 random crops. Only JPEG, PNG, WebP and
	// 8-bit PPM files can pass, and only without animations or damage. Progressive and CMYK JPEG
	// files need libjpeg-turbo, and WebP files need libwebp.
	Strict bool
	// OnlyRGB refuses files that Pillow opens in another mode than RGB.
	OnlyRGB bool
	// OnlyJPEG refuses all but gray and RGB JPEG files, which torchvision.io decodes as Pillow does.
	OnlyJPEG bool
	// MaxPixels is as in [Decoder].
	MaxPixels int
}

// Run decodes a file and applies the operations. They draw random numbers as after
// torch.manual_seed(seed).
//
// If they succeed, Run calls alloc once, and writes the image into the memory that it returns.
// The memory must have Shape.Len bytes, and for floats an address that is a multiple of 4.
// Run may be called by several goroutines.
func (r Recipe) Run(file []byte, seed uint64, alloc func(augment.Shape) []byte) (augment.Result, error) {
	if n, err := r.Ops.Supported(); err != nil {
		return augment.Result{}, fmt.Errorf("images: invalid operation %d in the recipe: %w", n, err)
	}
	s, err := Decoder{Upright: r.Upright, MaxPixels: r.MaxPixels}.open(file)
	if err != nil {
		return augment.Result{}, err
	}
	if r.OnlyRGB && !s.isRGB() {
		return augment.Result{}, errors.New("images: the image is not in RGB mode, and mode conversion is disabled")
	}
	if r.OnlyJPEG && (s.format != jpegFormat || s.cmyk) {
		return augment.Result{}, errors.New("images: the file is not a grayscale or RGB JPEG image")
	}
	if r.Strict && r.Upright && !s.turnsAsPillow() {
		return augment.Result{}, fmt.Errorf("images: the image has nonstandard orientation metadata: %w", ErrNotAsPillow)
	}
	s.strict = r.Strict

	w := recipeRuns.Get().(*recipeRun)
	defer w.release()
	w.source = s
	w.canvas.Reset(w, s.turn.size(s.size), seed, r.Strict)
	return w.finish(r.Ops, alloc)
}

// finish applies operations to the canvas, and stores the image in the memory that alloc returns.
func (w *recipeRun) finish(ops augment.List, alloc func(augment.Shape) []byte) (augment.Result, error) {
	c := &w.canvas
	if err := ops.Apply(c); err != nil {
		return augment.Result{}, wrong(err)
	}
	m, err := c.Pixels()
	if err != nil {
		return augment.Result{}, wrong(err)
	}
	shape := augment.Shape{Form: formOf(c), Channels: c.Channels, Height: m.Height, Width: m.Width}
	dst := alloc(shape)
	if len(dst) != shape.Len() {
		return augment.Result{}, fmt.Errorf("images: alloc returned %d bytes, but the image requires %d", len(dst), shape.Len())
	}
	switch shape.Form {
	case augment.Picture:
		pixels.Interleave(dst, m, c.Channels)
	case augment.Bytes:
		pixels.Planes(dst, m, c.Channels)
	case augment.Floats:
		c.StoreFloats(dst)
	}
	return augment.Result{Shape: shape, Drawn: c.Rand.Drawn()}, nil
}

func formOf(c *canvas.Canvas) augment.Form {
	switch {
	case c.IsFloat():
		return augment.Floats
	case c.Tensor:
		return augment.Bytes
	}
	return augment.Picture
}

// recipeRun is the memory for augmenting one image. It is the Scaler of its canvas.
type recipeRun struct {
	codec  codec
	canvas canvas.Canvas
	source source
	plain  []byte // the image that a Decoder gives without Augment
}

var recipeRuns = sync.Pool{New: func() any { return new(recipeRun) }}

func (w *recipeRun) release() {
	w.source = source{}
	recipeRuns.Put(w)
}

func (w *recipeRun) Decode(dst *pixels.Image, r pixels.Resizing) error {
	return w.codec.decodeResized(dst, w.source, r)
}

func (w *recipeRun) Resize(dst, src *pixels.Image, r pixels.Resizing) { w.codec.resize(dst, src, r) }

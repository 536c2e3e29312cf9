package images

import (
	"errors"
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Recipe runs a list of torchvision's transforms on image files. Like [Decoder], it is documented in shards/images.
type Recipe struct {
	Ops       augment.List
	Upright   bool
	Strict    bool
	OnlyRGB   bool
	OnlyJPEG  bool
	MaxPixels int
}

// Run decodes a file, applies the operations, and writes the image into the buffer that alloc returns.
func (r Recipe) Run(file []byte, seed uint64, alloc func(augment.Shape) []byte) (augment.Result, error) {
	if n, err := r.Ops.Supported(); err != nil {
		return augment.Result{}, fmt.Errorf("images: cannot apply image operation %d in the recipe: %w", n, err)
	}
	s, err := Decoder{Upright: r.Upright, MaxPixels: r.MaxPixels}.open(file)
	if err != nil {
		return augment.Result{}, err
	}
	if r.OnlyRGB && !s.isRGB() {
		return augment.Result{}, errors.New("images: the image is not in RGB mode, but Recipe.OnlyRGB accepts only RGB images")
	}
	if r.OnlyJPEG && (s.format != jpegFormat || s.isCMYK) {
		return augment.Result{}, errors.New("images: the file is not a grayscale or RGB JPEG image")
	}
	if r.Strict && r.Upright && !s.orientationMatchesPillow() {
		return augment.Result{}, fmt.Errorf("images: the image has nonstandard orientation metadata: %w", ErrNotAsPillow)
	}
	s.strict = r.Strict

	w := recipeWorkerPool.Get().(*recipeWorker)
	defer w.release()
	w.source = s
	w.canvas.Reset(w, s.orientation.size(s.size), seed, r.Strict)
	return w.applyAndStore(r.Ops, alloc)
}

// applyAndStore applies ops to the image on w.canvas, and writes the result to the buffer that alloc returns.
func (w *recipeWorker) applyAndStore(ops augment.List, alloc func(augment.Shape) []byte) (augment.Result, error) {
	c := &w.canvas
	if err := ops.Apply(c); err != nil {
		return augment.Result{}, wrapDecodeError(err)
	}
	m, err := c.Pixels()
	if err != nil {
		return augment.Result{}, wrapDecodeError(err)
	}
	shape := augment.Shape{Form: formOf(c), Channels: c.Channels, Height: m.Height, Width: m.Width}
	dst := alloc(shape)
	if len(dst) != shape.Len() {
		return augment.Result{}, fmt.Errorf("images: wrong output buffer size in Recipe.Run: "+
			"alloc returned %d bytes, but the image requires %d", len(dst), shape.Len())
	}
	switch shape.Form {
	case augment.Picture:
		pixels.Interleave(dst, m, c.Channels)
	case augment.Bytes:
		pixels.StorePlanar(dst, m, c.Channels)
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

// recipeWorker holds the reusable buffers for decoding and augmenting one image at a time. It implements
// canvas.Scaler.
type recipeWorker struct {
	codec       codec
	canvas      canvas.Canvas
	source      source
	unaugmented []byte // the decoded 8-bit image, before Decoder.Augment is applied
}

var recipeWorkerPool = sync.Pool{New: func() any { return new(recipeWorker) }}

func (w *recipeWorker) release() {
	w.source = source{}
	recipeWorkerPool.Put(w)
}

func (w *recipeWorker) Decode(dst *pixels.Image, r pixels.Resizing) error {
	return w.codec.decodeResized(dst, w.source, r)
}

func (w *recipeWorker) Resize(dst, src *pixels.Image, r pixels.Resizing) { w.codec.resize(dst, src, r) }

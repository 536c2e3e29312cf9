package images

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"image"

	"github.com/shardfeed/shardfeed/internal/images/pixels"
	"github.com/shardfeed/shardfeed/internal/torchrand"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// RawLayout describes the shape and strides of an image in memory. The image is contiguous, but its axes may be in any
// order.
type RawLayout struct {
	Height, Width, Channels int // Channels is 1 or 3
	// The distances in bytes to the next line, pixel and channel.
	LineStride, PixelStride, ChannelStride int
}

// Len returns the number of bytes in an image.
func (l RawLayout) Len() int { return l.Height * l.Width * l.Channels }

// IsValid reports whether the dimensions are supported, and the strides keep every element within l.Len() bytes.
func (l RawLayout) IsValid() bool {
	const maxSide = 1 << 14
	if min(l.Height, l.Width) < 1 || max(l.Height, l.Width) > maxSide {
		return false
	}
	if l.Channels != 1 && l.Channels != 3 {
		return false
	}
	if min(l.LineStride, l.PixelStride, l.ChannelStride) < 0 || max(l.LineStride, l.PixelStride, l.ChannelStride) > l.Len() {
		return false
	}
	return (l.Height-1)*l.LineStride+(l.Width-1)*l.PixelStride+(l.Channels-1)*l.ChannelStride < l.Len()
}

// RawRecipe applies a list of operations to the image in src, and writes the result to dst. l must be valid, and rand
// supplies the random numbers. It returns an error if the result might differ from Python's. It is safe for
// concurrent use.
type RawRecipe func(dst, src []byte, l RawLayout, rand *torchrand.MT19937) error

// ParseRawRecipe builds a RawRecipe from the JSON form of an augment.List with a fixed output shape.
func ParseRawRecipe(text []byte) (RawRecipe, error) {
	var ops augment.List
	if err := json.Unmarshal(text, &ops); err != nil {
		return nil, err
	}
	if n, err := ops.Supported(); err != nil {
		return nil, fmt.Errorf("images: cannot apply image operation %d in the recipe: %w", n, err)
	}
	expected := ops.Shape()
	return func(dst, src []byte, l RawLayout, rand *torchrand.MT19937) error {
		w := recipeWorkerPool.Get().(*recipeWorker)
		defer w.release()
		c := &w.canvas
		c.Reset(w, image.Pt(l.Width, l.Height), 0, true)
		c.Rand = *rand
		fillFromRaw(c.Blank(), src, l)
		_, err := w.applyAndStore(ops, func(shape augment.Shape) []byte {
			if shape != expected {
				return nil
			}
			return dst
		})
		*rand = c.Rand
		return err
	}, nil
}

// fillFromRaw copies the uncompressed image src, whose memory layout is l, into m. Both images must have the same
// dimensions.
func fillFromRaw(m *pixels.Image, src []byte, l RawLayout) {
	hasContiguousLines := l.LineStride == l.Width*l.PixelStride
	isInterleaved := l.PixelStride == l.Channels && (l.Channels == 1 || l.ChannelStride == 1)
	switch {
	case hasContiguousLines && isInterleaved && cap(src) > len(src): // expandPixels reads one extra byte
		expandPixels(m, src[:len(src)+1], l.Channels)
	case hasContiguousLines:
		gatherPixels(m.Pix, src, l)
	default:
		for y := range l.Height {
			gatherPixels(m.Line(y), src[y*l.LineStride:], l)
		}
	}
}

// gatherPixels fills dst with 4-byte pixels, reading their channels from src at the pixel and channel strides in l.
func gatherPixels(dst, src []byte, l RawLayout) {
	red, green, blue := src, src, src
	if l.Channels == 3 {
		green = src[l.ChannelStride:]
		blue = src[2*l.ChannelStride:]
	}
	for at := 0; len(dst) >= 4; at, dst = at+l.PixelStride, dst[4:] {
		binary.LittleEndian.PutUint32(dst, uint32(red[at])|uint32(green[at])<<8|uint32(blue[at])<<16)
	}
}

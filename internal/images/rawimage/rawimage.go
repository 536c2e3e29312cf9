// Package rawimage describes raw pixels in memory, and the recipes (lists of image operations) that
// images.ParseRawRecipe builds for them.
package rawimage

import "github.com/shardfeed/shardfeed/internal/torchrand"

// Layout describes the shape and strides of an image in memory. The image is contiguous, but its axes may be in any
// order.
type Layout struct {
	Height, Width, Channels int // Channels is 1 or 3
	// The distances in bytes to the next line, pixel and channel.
	LineStride, PixelStride, ChannelStride int
}

// Len returns the number of bytes in an image.
func (l Layout) Len() int { return l.Height * l.Width * l.Channels }

// IsValid reports whether the dimensions are supported, and the strides keep every element within l.Len() bytes.
func (l Layout) IsValid() bool {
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

// Recipe applies a list of operations to the image in src, and writes the result to dst. l must be valid, and rand
// supplies the random numbers. It returns an error if the result might differ from Python's. It is safe for
// concurrent use.
type Recipe func(dst, src []byte, l Layout, rand *torchrand.MT19937) error

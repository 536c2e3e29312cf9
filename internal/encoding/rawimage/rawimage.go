// Package rawimage lets the command run a recipe on pixels that are in memory. Package images does
// the work, and has no exported name for it.
package rawimage

import "github.com/shardfeed/shardfeed/internal/torchrand"

// Layout describes an image in memory. The image has no gaps, and its axes may be in any order.
type Layout struct {
	Height, Width, Channels int // Channels is 1 or 3
	// The distances in bytes to the next line, pixel and channel.
	LineStride, PixelStride, ChannelStride int
}

// Len returns the number of bytes in an image.
func (l Layout) Len() int { return l.Height * l.Width * l.Channels }

// IsValid reports whether all values of an image are within its Len bytes.
func (l Layout) IsValid() bool {
	const largest = 1 << 14
	if min(l.Height, l.Width) < 1 || max(l.Height, l.Width) > largest || l.Channels != 1 && l.Channels != 3 {
		return false
	}
	if min(l.LineStride, l.PixelStride, l.ChannelStride) < 0 || max(l.LineStride, l.PixelStride, l.ChannelStride) > l.Len() {
		return false
	}
	return (l.Height-1)*l.LineStride+(l.Width-1)*l.PixelStride+(l.Channels-1)*l.ChannelStride < l.Len()
}

// Recipe runs operations on an image with a valid layout, and fills dst with the result. It draws
// from rand, and fails if Python might give another result. Several goroutines may call it.
type Recipe func(dst, src []byte, l Layout, rand *torchrand.MT19937) error

// Parse reads the JSON of an augment.List whose results have one shape. Package images sets it.
var Parse func(ops []byte) (Recipe, error)

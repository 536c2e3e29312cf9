package nn

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// shape describes the dimensions of one sample. The zero value means unknown, and is accepted by every layer. The
// dimensions are stored inline, so that shape checks do not allocate.
type shape struct {
	size int
	ndim int    // number of dimensions
	dims [6]int // only the first ndim entries are used

	// isFeatures marks a vector of independent features, such as a Linear layer's output, as opposed to a flat input
	// that might be an image.
	isFeatures bool
	// groupedBy is the BatchNorm, if any, that treated the features as channels of several values each. That is
	// valid only if a later layer reads them as an image with the same channels, as in a GAN's generator, so
	// the check is deferred to that layer.
	groupedBy *BatchNorm
}

func flatShape(size int) shape { return shape{size: size, ndim: 1, dims: [6]int{size}} }

func featureShape(size int) shape {
	s := flatShape(size)
	s.isFeatures = true
	return s
}

func imageShape(channels, height, width int) shape {
	return shape{size: channels * height * width, ndim: 3, dims: [6]int{channels, height, width}}
}

// newShape returns the shape with the given dimensions. A shape with more than 6 dimensions is flattened.
func newShape(dims []int) shape {
	s := flatShape(batch.Field{Shape: dims}.Values())
	if len(dims) > 1 && len(dims) <= len(s.dims) {
		s.ndim = copy(s.dims[:], dims)
	}
	return s
}

func (s shape) isKnown() bool { return s.ndim > 0 }

// String returns the dimensions, as in [3 32 32].
func (s shape) String() string { return fmt.Sprint(s.dims[:s.ndim]) }

// check returns an error if input shape s is incompatible with want, the shape that the named layer expects.
func (s shape) check(layer string, want shape) error {
	switch {
	case !s.isKnown():
	case s.size != want.size:
		return fmt.Errorf("layer %s expects %d input values per row, but got %d", layer, want.size, s.size)
	case !s.isCompatible(want):
		return fmt.Errorf("layer %s expects images of shape %v (channels, height, width), but got %v%s",
			layer, want, s, s.mismatchHint(want.dims[0]))
	}
	return s.checkChannelGrouping(want)
}

// checkChannelGrouping returns an error if an earlier BatchNorm split this feature vector into a different number of
// channels than want has.
func (s shape) checkChannelGrouping(want shape) error {
	l := s.groupedBy
	if l == nil || want.ndim > 1 && want.dims[0] == l.Channels {
		return nil
	}
	channels := s.size
	if want.ndim > 1 {
		channels = want.dims[0]
	}
	return fmt.Errorf("layer %s expects %d channels, but its input has %d; set Channels to match",
		l.name(), l.Channels, channels)
}

// forCustomLayer returns s without the restrictions that apply to feature vectors, because a custom layer may reshape
// its input into an image.
func (s shape) forCustomLayer() shape {
	s.isFeatures = false
	s.groupedBy = nil
	return s
}

// inferChannels returns the number of channels in s, given that each channel is a height×width image. It returns an
// error, naming layer, if s does not have that layout.
func (s shape) inferChannels(layer string, height, width int) (int, error) {
	if min(height, width) < 1 {
		return 0, fmt.Errorf("layer %s: Height (%d) and Width (%d) must both be at least 1", layer, height, width)
	}
	if s.size%(height*width) != 0 {
		return 0, fmt.Errorf("layer %s expects images of size %d×%d, but got %d values per row", layer, height, width, s.size)
	}
	channels := s.size / (height * width)
	return channels, s.check(layer, imageShape(channels, height, width))
}

// hasChannels reports whether s can be interpreted as a channels-first layout with the given number of channels. One
// channel per element is always accepted.
func (s shape) hasChannels(channels int) bool {
	switch {
	case s.ndim <= 1, channels == s.size:
		return true
	case s.ndim == 3:
		return channels == s.dims[0] || channels == 1 && s.dims[2] == 1
	}
	return shape{size: s.size, ndim: 2, dims: [6]int{channels, s.size / channels}}.isFlatteningOf(s)
}

// isCompatible reports whether s and t, which must have the same number of elements, describe the same memory layout.
// For example, [3 32 32] is compatible with [3072] and [3 1024], but not with [32 32 3]; and [1 28 28] is compatible
// with [28 28 1].
func (s shape) isCompatible(t shape) bool {
	if s.ndim == t.ndim {
		return s.isFlatteningOf(t) && t.isFlatteningOf(s)
	}
	return s.isFlatteningOf(t) || t.isFlatteningOf(s)
}

// isFlatteningOf reports whether s can be obtained from t by merging adjacent dimensions, ignoring dimensions of size
// 1.
func (s shape) isFlatteningOf(t shape) bool {
	ours, theirs := s.cumulativeProducts(), t.cumulativeProducts()
	for _, product := range ours[:s.ndim] {
		if product > 1 && !slices.Contains(theirs[:t.ndim], product) {
			return false
		}
	}
	return true
}

// cumulativeProducts returns an array whose element i is the product of dimensions 0 through i.
func (s shape) cumulativeProducts() [6]int {
	for i := 1; i < s.ndim; i++ {
		s.dims[i] *= s.dims[i-1]
	}
	return s.dims
}

// mismatchHint returns advice to append to a shape mismatch error, for a layer that expects the given number of
// channels. It suggests transposing the input if s appears to be channels-last.
func (s shape) mismatchHint(channels int) string {
	looksChannelsFirst := s.ndim == 3 && s.dims[1] == s.dims[2] && s.dims[0] != s.dims[1] // the last two dimensions form a square image
	if s.ndim > 1 && s.dims[s.ndim-1] == channels && !looksChannelsFirst {
		return "; the input must be channels-first, so set Images.Planar in the pipeline or transpose the arrays"
	}
	return "; change the layer's dimensions to match its input"
}

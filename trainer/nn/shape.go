package nn

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// shape describes the dimensions of one sample. The zero value means unknown, and is accepted by every layer. The
// dimensions are stored inline, so that shape checks do not allocate.
type shape struct {
	values int
	n      int    // number of dimensions
	dims   [6]int // only the first ndim entries are used

	// isFeatures marks a vector of independent features, such as a Linear layer's output, as opposed to a flat input
	// that might be an image.
	features bool
	// groupedBy is the BatchNorm, if any, that treated the features as channels of several values each. That is
	// valid only if a later layer reads them as an image with the same channels, as in a GAN's generator, so
	// the check is deferred to that layer.
	grouped *BatchNorm
}

func flat(values int) shape { return shape{values: values, n: 1, dims: [6]int{values}} }

func features(values int) shape {
	s := flat(values)
	s.features = true
	return s
}

func planar(channels, height, width int) shape {
	return shape{values: channels * height * width, n: 3, dims: [6]int{channels, height, width}}
}

// newShape returns the shape with the given dimensions. A shape with more than 6 dimensions is flattened.
func shapeOf(dims []int) shape {
	s := flat(batch.Field{Shape: dims}.Values())
	if len(dims) > 1 && len(dims) <= len(s.dims) {
		s.n = copy(s.dims[:], dims)
	}
	return s
}

func (s shape) known() bool { return s.n > 0 }

// String returns the dimensions, as in [3 32 32].
func (s shape) String() string { return fmt.Sprint(s.dims[:s.n]) }

// check returns an error if input shape s is incompatible with want, the shape that the named layer expects.
func (s shape) check(layer string, want shape) error {
	switch {
	case !s.known():
	case s.values != want.values:
		return fmt.Errorf("layer %s expects %d input values per row, but got %d", layer, want.values, s.values)
	case !s.fits(want):
		return fmt.Errorf("layer %s expects images of shape %v (channels, height, width), but got %v%s",
			layer, want, s, s.advice(want.dims[0]))
	}
	return s.checkGroups(want)
}

// checkChannelGrouping returns an error if an earlier BatchNorm split this feature vector into a different number of
// channels than want has.
func (s shape) checkGroups(want shape) error {
	l := s.grouped
	if l == nil || want.n > 1 && want.dims[0] == l.Channels {
		return nil
	}
	channels := s.values
	if want.n > 1 {
		channels = want.dims[0]
	}
	return fmt.Errorf("layer %s expects %d channels, but its input has %d; set Channels to match",
		l.name(), l.Channels, channels)
}

// forCustomLayer returns s without the restrictions that apply to feature vectors, because a custom layer may reshape
// its input into an image.
func (s shape) reshapable() shape {
	s.features = false
	s.grouped = nil
	return s
}

// inferChannels returns the number of channels in s, given that each channel is a height×width image. It returns an
// error, naming layer, if s does not have that layout.
func (s shape) channels(layer string, height, width int) (int, error) {
	if min(height, width) < 1 {
		return 0, fmt.Errorf("layer %s: Height (%d) and Width (%d) must both be at least 1", layer, height, width)
	}
	if s.values%(height*width) != 0 {
		return 0, fmt.Errorf("layer %s expects images of size %d×%d, but got %d values per row", layer, height, width, s.values)
	}
	channels := s.values / (height * width)
	return channels, s.check(layer, planar(channels, height, width))
}

// hasChannels reports whether s can be interpreted as a channels-first layout with the given number of channels. One
// channel per element is always accepted.
func (s shape) hasChannels(channels int) bool {
	switch {
	case s.n <= 1, channels == s.values:
		return true
	case s.n == 3:
		return channels == s.dims[0] || channels == 1 && s.dims[2] == 1
	}
	return shape{values: s.values, n: 2, dims: [6]int{channels, s.values / channels}}.merges(s)
}

// isCompatible reports whether s and t, which must have the same number of elements, describe the same memory layout.
// For example, [3 32 32] is compatible with [3072] and [3 1024], but not with [32 32 3]; and [1 28 28] is compatible
// with [28 28 1].
func (s shape) fits(t shape) bool {
	if s.n == t.n {
		return s.merges(t) && t.merges(s)
	}
	return s.merges(t) || t.merges(s)
}

// isFlatteningOf reports whether s can be obtained from t by merging adjacent dimensions, ignoring dimensions of size
// 1.
func (s shape) merges(t shape) bool {
	ours, theirs := s.products(), t.products()
	for _, product := range ours[:s.n] {
		if product > 1 && !slices.Contains(theirs[:t.n], product) {
			return false
		}
	}
	return true
}

// cumulativeProducts returns an array whose element i is the product of dimensions 0 through i.
func (s shape) products() [6]int {
	for i := 1; i < s.n; i++ {
		s.dims[i] *= s.dims[i-1]
	}
	return s.dims
}

// mismatchHint returns advice to append to a shape mismatch error, for a layer that expects the given number of
// channels. It suggests transposing the input if s appears to be channels-last.
func (s shape) advice(channels int) string {
	squares := s.n == 3 && s.dims[1] == s.dims[2] && s.dims[0] != s.dims[1] // the last two dimensions form a square image
	if s.n > 1 && s.dims[s.n-1] == channels && !squares {
		return "; the input must be channels-first, so set Images.Planar in the pipeline or transpose the arrays"
	}
	return "; change the layer's dimensions to match its input"
}

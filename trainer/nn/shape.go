package nn

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// shape is the shape of a row. The zero shape is unknown, and fits every layer.
// It is a value, so that checking it allocates nothing.
type shape struct {
	values int
	n      int    // number of dimensions
	dims   [6]int // the first n

	// A flat row from outside may be an image, but features are separate values, as
	// the outputs of a Linear. grouped is a BatchNorm that has taken several features
	// for each channel. That is right only if a later layer takes the row as an image
	// with those channels, as in a generator. So that layer decides.
	features bool
	grouped  *BatchNorm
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

// shapeOf returns the shape of a column's rows.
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

// check returns an error unless a layer that takes the shape want can take s.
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

// checkGroups returns an error if a BatchNorm has made other channels of the
// features than those of want.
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

// reshapable returns s for a layer from another package, which may take features
// as an image.
func (s shape) reshapable() shape {
	s.features = false
	s.grouped = nil
	return s
}

// channels returns the number of channels for a layer that takes any number of
// them, each of height×width values.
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

// hasChannels reports whether a row consists of that many channels, one after
// the other. Each value may be a channel of its own.
func (s shape) hasChannels(channels int) bool {
	switch {
	case s.n <= 1, channels == s.values:
		return true
	case s.n == 3:
		return channels == s.dims[0] || channels == 1 && s.dims[2] == 1
	}
	return shape{values: s.values, n: 2, dims: [6]int{channels, s.values / channels}}.merges(s)
}

// fits reports whether two shapes with the same number of values describe the
// same layout. [3 32 32] fits [3072] and [3 1024], and [1 28 28] fits [28 28 1].
// [32 32 3] doesn't fit [3 32 32].
func (s shape) fits(t shape) bool {
	if s.n == t.n {
		return s.merges(t) && t.merges(s)
	}
	return s.merges(t) || t.merges(s)
}

// merges reports whether s is t with some neighboring dimensions merged.
// Dimensions of 1 don't count.
func (s shape) merges(t shape) bool {
	ours, theirs := s.products(), t.products()
	for _, product := range ours[:s.n] {
		if product > 1 && !slices.Contains(theirs[:t.n], product) {
			return false
		}
	}
	return true
}

// products returns the products of the first 1, 2, … dimensions.
func (s shape) products() [6]int {
	for i := 1; i < s.n; i++ {
		s.dims[i] *= s.dims[i-1]
	}
	return s.dims
}

// advice returns the end of an error for a layer that can't take s.
func (s shape) advice(channels int) string {
	squares := s.n == 3 && s.dims[1] == s.dims[2] && s.dims[0] != s.dims[1] // so the channels are first
	if s.n > 1 && s.dims[s.n-1] == channels && !squares {
		return "; the input must be channels-first, so set Images.Planar in the pipeline or transpose the arrays"
	}
	return "; change the layer's dimensions to match its input"
}

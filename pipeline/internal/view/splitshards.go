package view

import "slices"

// Units returns the number of samples in each shard that has any. A shard is what can be fetched alone.
func (s *Set) Units() ([]int, error) {
	cause := s.scattered
	if s.draw != nil {
		cause = "weighted or mix"
	}
	if cause != "" {
		return nil, s.errorf("there are no shards to split by after %s: split each source first", cause)
	}
	return slices.DeleteFunc(slices.Clone(s.sizes.Units), func(n int) bool { return n == 0 }), nil
}

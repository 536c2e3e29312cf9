package view

import "github.com/shardfeed/shardfeed/batch"

// SwitchableAllocator is an allocator that can be replaced until the first batch is read. Tables require an
// allocator when they are opened, but the right one depends on whether they turn out to contain images.
type SwitchableAllocator struct{ batch.Allocator }

// Unlimited reports whether the wrapped allocator has no allocation limit, or false if it does not implement this
// optional method. The argument is ignored, because the wrapped allocator expects to be passed itself.
func (s *SwitchableAllocator) Unlimited(batch.Allocator) bool {
	a, ok := s.Allocator.(interface{ Unlimited(batch.Allocator) bool })
	return ok && a.Unlimited(s.Allocator)
}

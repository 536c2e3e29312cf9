// Package skipping contains the code shared by the packages that replace bad samples: the order in which replacements
// are tried, and the values with which a caller of Read controls replacement.
package skipping

import (
	"context"
	"iter"
	"math"
)

// None is returned by a [From] when no allowed sample remains.
const None = math.MaxInt

// From describes the set of samples that a run may read. It returns the first allowed sample at or after sample, or
// None.
type From func(sample int) int

// Below returns the From that allows all samples from 0 to n-1.
func Below(n int) From {
	return func(sample int) int {
		if sample >= n {
			return None
		}
		return sample
	}
}

// After yields the allowed replacements for sample, best first: the samples after it, and then the samples before it.
// Resumed runs rely on this order.
func (from From) After(sample int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for _, span := range [][2]int{{sample + 1, None}, {0, sample}} {
			for other := span[0]; other < span[1]; other++ {
				other = from(other)
				if other >= span[1] {
					break
				}
				if !yield(other) {
					return
				}
			}
		}
	}
}

// Bits is a set of samples. Sample i is bit i%8 of byte i/8.
type Bits []byte

// Add adds a sample to the set. b must be long enough to hold its bit.
func (b Bits) Add(sample int) { b[sample/8] |= 1 << (sample % 8) }

// Has reports whether the set contains sample.
func (b Bits) Has(sample int) bool { return sample/8 < len(b) && b[sample/8]>>(sample%8)&1 == 1 }

// From returns the first member of the set at or after sample, or None. It can be used as a [From].
func (b Bits) From(sample int) int {
	for ; sample/8 < len(b); sample++ {
		if b.Has(sample) {
			return sample
		}
	}
	return None
}

// Sampler represents one epoch of a sampler that runs outside the pipeline, such as a Python sampler.
type Sampler struct {
	// Allowed returns the samples that the sampler allows. An empty set means all samples. It is called only when a
	// sample has to be replaced, with the index of that sample's step.
	Allowed func(ctx context.Context, index int) (Bits, error)
}

// Samples returns the result of s.Allowed, or the empty set if s is nil.
func (s *Sampler) Samples(ctx context.Context, index int) (Bits, error) {
	if s == nil {
		return nil, nil
	}
	return s.Allowed(ctx, index)
}

type onceKey struct{}

// WithEachOnce returns a context for an evaluation or for inference, in which no sample may count
// twice. A read with this context drops bad samples instead of replacing them.
func WithEachOnce(ctx context.Context) context.Context {
	return context.WithValue(ctx, onceKey{}, true)
}

// EachOnce reports whether ctx was derived from WithEachOnce.
func EachOnce(ctx context.Context) bool { return ctx.Value(onceKey{}) != nil }

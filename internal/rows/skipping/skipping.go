// Package skipping has what the packages that replace bad samples share: the order in which other
// samples are tried, and what a caller of Read says about them in its context.
package skipping

import (
	"context"
	"iter"
	"math"
)

// None is the result of a [From] if no allowed sample is left.
const None = math.MaxInt

// From describes the samples that a run may read. It returns the first one that isn't below sample, or None.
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

// After yields the allowed samples that may replace one, the best first: those after the sample,
// and then those before it. Resumed runs rely on this order.
func (from From) After(sample int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for _, span := range [][2]int{{sample + 1, None}, {0, sample}} {
			for other := span[0]; other < span[1]; other++ {
				if other = from(other); other >= span[1] {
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

// Has reports whether the set has a sample.
func (b Bits) Has(sample int) bool { return sample/8 < len(b) && b[sample/8]>>(sample%8)&1 == 1 }

// From is the [From] that allows the samples of the set.
func (b Bits) From(sample int) int {
	for ; sample/8 < len(b); sample++ {
		if b.Has(sample) {
			return sample
		}
	}
	return None
}

// Sampler is a sampler outside the pipeline, such as Python's, in one of its epochs.
type Sampler struct {
	// Allowed returns the samples that the sampler allows, or an empty set for all. It is called
	// only if a sample of the step with this index has to be replaced.
	Allowed func(ctx context.Context, index int) (Bits, error)
}

type (
	samplerKey struct{}
	onceKey    struct{}
)

// WithSampler returns a context for reading the steps of a sampler.
func WithSampler(ctx context.Context, s *Sampler) context.Context {
	return context.WithValue(ctx, samplerKey{}, s)
}

// SamplerOf returns the argument of WithSampler, or nil.
func SamplerOf(ctx context.Context) *Sampler {
	s, _ := ctx.Value(samplerKey{}).(*Sampler)
	return s
}

// WithEachOnce returns a context for an evaluation or for inference, in which no sample may count
// twice. A read with this context drops bad samples instead of replacing them.
func WithEachOnce(ctx context.Context) context.Context {
	return context.WithValue(ctx, onceKey{}, true)
}

// EachOnce reports whether the context comes from WithEachOnce.
func EachOnce(ctx context.Context) bool { return ctx.Value(onceKey{}) != nil }

package feed

import (
	"context"
	"encoding/json"

	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// allowedSamples is the set of samples that a Python sampler may yield in the current epoch. Only these samples may
// replace a bad one. Computing the set may require running the sampler to the end, so Python sends it only on
// request.
type allowedSamples struct {
	bits     skipping.Bits
	complete chan struct{} // closed once the whole set has been received
}

func (a *allowedSamples) isComplete() bool {
	select {
	case <-a.complete:
		return true
	default:
		return false
	}
}

// add appends the 64-bit words of one allowedMessage to the bit set. If last is true, it marks the set as complete.
func (a *allowedSamples) add(words []int64, last bool) {
	if a.isComplete() {
		return
	}
	a.bits = appendInt64s(a.bits, words...)
	if last {
		close(a.complete)
	}
}

// askingSampler returns the Python sampler that drives it. The samples that may replace a bad one are requested from
// Python when they are first needed.
func (s *server) askingSampler(it *iteration) *skipping.Sampler {
	ask := func(ctx context.Context, index int) (skipping.Bits, error) {
		if !it.allowed.isComplete() {
			if err := s.socket.send(appendInt64s(nil, askMessage, it.id, int64(index))); err != nil {
				return nil, err
			}
		}
		select {
		case <-it.allowed.complete:
			return it.allowed.bits, nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return &skipping.Sampler{Allowed: ask}
}

// sampler returns the Python sampler whose samples c.Allowed lists, or nil if c allows all samples.
func (c *Call) sampler() *skipping.Sampler {
	if len(c.Allowed) == 0 {
		return nil
	}
	return &skipping.Sampler{Allowed: func(context.Context, int) (skipping.Bits, error) { return c.Allowed, nil }}
}

// findReplacement handles Call.Replacement. It returns, as JSON, the candidate at index r.Try among the replacements
// for the bad sample r.Sample, or null if there are no more candidates.
func (s *server) findReplacement(ctx context.Context, r Replacement, external *skipping.Sampler) ([]byte, error) {
	others, err := s.pipeline.ReplacementsFrom(ctx, r.Epoch, r.Sample, external)
	if err != nil {
		return nil, err
	}
	try := 0
	for other := range others {
		if try == r.Try {
			return json.Marshal(other)
		}
		try++
	}
	return json.Marshal(nil)
}

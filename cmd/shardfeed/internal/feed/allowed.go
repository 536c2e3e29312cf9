package feed

import (
	"context"
	"encoding/json"

	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// allowed receives the samples that Python's sampler allows in the epoch of an iteration. Python may have
// to run its sampler to the end to know them, so it sends them only if a step asks.
type allowed struct {
	bits     skipping.Bits
	complete chan struct{} // is closed after the last message
}

func (a *allowed) isComplete() bool {
	select {
	case <-a.complete:
		return true
	default:
		return false
	}
}

// add appends the words of an allowedMessage to the bit set.
func (a *allowed) add(words []int64, last bool) {
	if a.isComplete() {
		return
	}
	a.bits = encode(a.bits, words...)
	if last {
		close(a.complete)
	}
}

// askingForAllowed returns a context for the reads of an iteration whose steps come from Python's sampler.
func (s *server) askingForAllowed(ctx context.Context, it *iteration) context.Context {
	ask := func(ctx context.Context, index int) (skipping.Bits, error) {
		if !it.allowed.isComplete() {
			if err := s.socket.send(encode(nil, askMessage, it.id, int64(index))); err != nil {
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
	return skipping.WithSampler(ctx, &skipping.Sampler{Allowed: ask})
}

// withAllowed returns a context for a call that has Call.Allowed.
func withAllowed(ctx context.Context, bits skipping.Bits) context.Context {
	known := func(context.Context, int) (skipping.Bits, error) { return bits, nil }
	return skipping.WithSampler(ctx, &skipping.Sampler{Allowed: known})
}

// replacement returns the result of Call.Replacement.
func (s *server) replacement(ctx context.Context, r Replacement) ([]byte, error) {
	others, err := s.pipeline.Replacements(ctx, r.Epoch, r.Sample)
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

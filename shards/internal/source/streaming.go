package source

import (
	"context"
	"errors"
	"io"
)

// Prefetch limits for streaming reads. They are small because a stream has hundreds of readers, each of which may
// pause indefinitely.
const (
	streamedFirstRange = 1 << 20
	streamedRange      = 2 << 20
	streamedAhead      = 2 // requests in flight per reader
)

type streamingKey struct{}

// WithStreaming returns a context for readers that may pause indefinitely. These readers prefetch only a few MiB, and
// never block other readers. They don't add to the range cache, unless ctx comes from WithPeeking.
func Streaming(ctx context.Context) context.Context {
	return context.WithValue(ctx, streamingKey{}, streamingValue{keeps: purposeOf(ctx) == peeking})
}

type streamingValue struct{ keeps bool }

func isStreaming(ctx context.Context) bool { return ctx.Value(streamingKey{}) != nil }

// mayCache reports whether data read with ctx may be added to the range cache.
func mayKeep(ctx context.Context) bool {
	s, ok := ctx.Value(streamingKey{}).(streamingValue)
	return !ok || s.keeps
}

type failuresKey struct{}

// WatchFailures returns a context in which readers call onFailure when the storage fails to deliver the listed
// version of a file. This identifies I/O errors even if a decoder reports them as corrupt data. onFailure may be
// called concurrently.
func WatchFailures(ctx context.Context, failed func(error)) context.Context {
	return context.WithValue(ctx, failuresKey{}, failed)
}

// reportFailure passes a storage error to the callback registered with WatchFailures, if any, and returns err
// unchanged.
func failure(ctx context.Context, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	if ctx.Err() != nil || errors.Is(err, ErrDecoded) { // not a storage failure
		return err
	}
	if failed, ok := ctx.Value(failuresKey{}).(func(error)); ok {
		failed(err)
	}
	return err
}

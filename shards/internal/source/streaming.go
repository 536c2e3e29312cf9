package source

import (
	"context"
	"errors"
	"io"
)

// A stream of rows has hundreds of readers, each of which may pause for any time.
const (
	streamedFirstRange = 1 << 20
	streamedRange      = 2 << 20
	streamedAhead      = 2 // requests
)

type streamingKey struct{}

// Streaming returns a context for a reader that may pause for any time. It reads only a few MiB ahead,
// keeps nothing for later reads unless the context is Peeking already, and never makes others wait.
func Streaming(ctx context.Context) context.Context {
	return context.WithValue(ctx, streamingKey{}, streamingValue{keeps: purposeOf(ctx) == peeking})
}

type streamingValue struct{ keeps bool }

func isStreaming(ctx context.Context) bool { return ctx.Value(streamingKey{}) != nil }

// mayKeep reports whether the range cache may get what is read with a context.
func mayKeep(ctx context.Context) bool {
	s, ok := ctx.Value(streamingKey{}).(streamingValue)
	return !ok || s.keeps
}

type failuresKey struct{}

// WatchFailures returns a context whose readers call failed if a disk or server doesn't deliver a file
// as it was listed. Decoders may reword such an error, so that it looks like damage. Several
// goroutines may call failed.
func WatchFailures(ctx context.Context, failed func(error)) context.Context {
	return context.WithValue(ctx, failuresKey{}, failed)
}

// failure reports an error to WatchFailures, and returns it.
func failure(ctx context.Context, err error) error {
	if err == nil || err == io.EOF || ctx.Err() != nil || errors.Is(err, ErrDecoded) {
		return err
	}
	if failed, ok := ctx.Value(failuresKey{}).(func(error)); ok {
		failed(err)
	}
	return err
}

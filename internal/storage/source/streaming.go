package source

import (
	"context"
	"errors"
	"io"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Prefetch limits for streaming reads. They are small because a stream has hundreds of readers, each of which may
// pause indefinitely.
const (
	streamFirstRangeSize = 1 << 20
	streamRangeSize      = 2 << 20
	streamPrefetchDepth  = 2 // requests in flight per reader
)

type streamingKey struct{}

// WithStreaming returns a context for readers that may pause indefinitely. These readers prefetch only a few MiB, and
// never block other readers. They don't add to the range cache, unless ctx comes from WithPeeking.
func WithStreaming(ctx context.Context) context.Context {
	return context.WithValue(ctx, streamingKey{}, streamingValue{allowsCaching: readModeOf(ctx) == modePeek})
}

type streamingValue struct{ allowsCaching bool }

func isStreaming(ctx context.Context) bool { return ctx.Value(streamingKey{}) != nil }

// mayCache reports whether data read with ctx may be added to the range cache.
func mayCache(ctx context.Context) bool {
	s, ok := ctx.Value(streamingKey{}).(streamingValue)
	return !ok || s.allowsCaching
}

type failuresKey struct{}

// WatchFailures returns a context in which onFailure is called when the storage fails to list files, or to deliver
// the listed version of a file. This identifies I/O errors even if the caller ignores them, or a decoder reports them
// as corrupt data. name is the file, directory or pattern that was requested. onFailure may be called concurrently.
func WatchFailures(ctx context.Context, onFailure func(name string, err error)) context.Context {
	return context.WithValue(ctx, failuresKey{}, onFailure)
}

// IsOutage reports whether err means that a server or the network is down, rather than that one file is unreadable.
func IsOutage(err error) bool {
	return remote.IsUnreachable(err) || errors.Is(err, remote.ErrInterrupted)
}

// reportFailure passes a storage error to the callback registered with WatchFailures, if any, and returns err
// unchanged.
func reportFailure(ctx context.Context, name string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	if ctx.Err() != nil || errors.Is(err, ErrDecompressed) { // not a storage failure
		return err
	}
	if onFailure, ok := ctx.Value(failuresKey{}).(func(string, error)); ok {
		onFailure(name, err)
	}
	return err
}

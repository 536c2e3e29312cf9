package upload

import (
	"context"
	"log/slog"

	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// sessionKey is the context key for the upload session, whose value is a context created by source.With. Storing it
// under a private key keeps its settings from affecting tables that the caller reads with the same context.
type sessionKey struct{}

// WithSession returns a context in which calls to this package share what they know about reachable buckets. Once a
// bucket has responded to one call, all calls retry for up to 5 minutes during an outage. Until then, they fail after
// about a second, because the address may be wrong. Without a session, each call, Attempt or Watcher tracks
// this separately.
//
// warn receives messages about waits, and may be called from any goroutine. If it is nil, slog.Warn is used.
// If ctx already has a session, it is returned unchanged.
func WithSession(ctx context.Context, warn func(message string)) context.Context {
	if hasSession(ctx) {
		return ctx
	}
	if warn == nil {
		warn = func(message string) { slog.Warn(message) }
	}
	return context.WithValue(ctx, sessionKey{}, source.With(context.Background(), "", warn))
}

// AssumeReachable tells the session in ctx that the bucket of url has already responded to another process.
func AssumeReachable(ctx context.Context, url string) {
	source.AssumeReachable(sourceContext(ctx), url)
}

func hasSession(ctx context.Context) bool { return ctx.Value(sessionKey{}) != nil }

// sourceContext returns a context for calls to package source. It applies the settings of the session in ctx, or of a
// new session if ctx has none.
func sourceContext(ctx context.Context) context.Context {
	session := WithSession(ctx, nil).Value(sessionKey{}).(context.Context)
	return source.WithSessionOf(ctx, session)
}

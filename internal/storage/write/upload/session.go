package upload

import (
	"context"
	"log/slog"

	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// A Session lets calls to this package share what they know about reachable buckets. Once a bucket has responded to one
// call, all calls retry for up to 5 minutes during an outage. Until then, they fail after about a second, because the
// address may be wrong. With a nil *Session, each call, Attempt or Watcher tracks this separately.
type Session struct {
	settings context.Context // created by source.With
}

// NewSession returns a new session. warn receives messages about waits, and may be called from any goroutine. If it is
// nil, slog.Warn is used.
func NewSession(warn func(message string)) *Session {
	if warn == nil {
		warn = func(message string) { slog.Warn(message) }
	}
	return &Session{settings: source.With(context.Background(), "", warn)}
}

// AssumeReachable tells s that the bucket of url has already responded, for example to another process.
func (s *Session) AssumeReachable(url string) { source.AssumeReachable(s.settings, url) }

// sourceContext returns a context for calls to package source. It applies the settings of s, or of a new session if s
// is nil.
func (s *Session) sourceContext(ctx context.Context) context.Context {
	if s == nil {
		s = NewSession(nil)
	}
	return source.WithSessionOf(ctx, s.settings)
}

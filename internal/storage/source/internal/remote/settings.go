package remote

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// session holds the state shared by all requests for one dataset.
type session struct {
	warn  func(string)
	hosts sync.Map // maps "scheme://host" to *Host

	mu         sync.Mutex
	quietUntil time.Time // rate limit warnings are suppressed until this time
}

type sessionKey struct{}

// With returns a context with a new session, which tracks the hosts that have responded. Warnings for the user are
// passed to warn, unless it is nil.
func With(ctx context.Context, warn func(string)) context.Context {
	return context.WithValue(ctx, sessionKey{}, &session{warn: warn})
}

// WithSessionOf returns a copy of ctx that shares the known hosts and the warning callback of other.
func WithSessionOf(ctx, other context.Context) context.Context {
	return context.WithValue(ctx, sessionKey{}, sessionOf(other))
}

func sessionOf(ctx context.Context) *session {
	if s, ok := ctx.Value(sessionKey{}).(*session); ok {
		return s
	}
	return &session{}
}

// Warnf formats a warning and passes it to the callback registered by With, if any.
func Warnf(ctx context.Context, format string, args ...any) {
	if s := sessionOf(ctx); s.warn != nil {
		s.warn(fmt.Sprintf(format, args...))
	}
}

// warnRateLimit warns about the delay that a server has requested. Requests that wait at the same time share one
// warning.
func warnRateLimit(ctx context.Context, r *StatusError) {
	s := sessionOf(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now(); !now.Before(s.quietUntil) {
		s.quietUntil = now.Add(max(r.After, MaxWait))
		Warnf(ctx, "waiting %v because of a rate limit: %v", r.After.Round(time.Second), r)
	}
}

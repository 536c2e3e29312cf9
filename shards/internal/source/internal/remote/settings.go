package remote

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// session holds the state shared by all requests for one dataset.
type settings struct {
	warn  func(string)
	hosts sync.Map // maps "scheme://host" to *Host

	mu    sync.Mutex
	quiet time.Time // rate limit warnings are suppressed until this time
}

type settingsKey struct{}

// With returns a context with a new session, which tracks the hosts that have responded. Warnings for the user are
// passed to warn, unless it is nil.
func With(ctx context.Context, warn func(string)) context.Context {
	return context.WithValue(ctx, settingsKey{}, &settings{warn: warn})
}

// WithSessionOf returns a copy of ctx that shares the known hosts and the warning callback of other.
func WithSettingsOf(ctx, other context.Context) context.Context {
	return context.WithValue(ctx, settingsKey{}, settingsOf(other))
}

func settingsOf(ctx context.Context) *settings {
	if s, ok := ctx.Value(settingsKey{}).(*settings); ok {
		return s
	}
	return &settings{}
}

// Warnf formats a warning and passes it to the callback registered by With, if any.
func Warnf(ctx context.Context, format string, args ...any) {
	if s := settingsOf(ctx); s.warn != nil {
		s.warn(fmt.Sprintf(format, args...))
	}
}

// warnRateLimit warns about the delay that a server has requested. Requests that wait at the same time share one
// warning.
func warnWait(ctx context.Context, r *Refusal) {
	s := settingsOf(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now(); !now.Before(s.quiet) {
		s.quiet = now.Add(max(r.After, MaxWait))
		Warnf(ctx, "waiting %v because of a rate limit: %v", r.After.Round(time.Second), r)
	}
}

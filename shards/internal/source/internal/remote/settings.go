package remote

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// settings are what the requests of a data set share.
type settings struct {
	warn  func(string)
	hosts sync.Map // of *Host, by name

	mu    sync.Mutex
	quiet time.Time // the end of the wait that was reported last
}

type settingsKey struct{}

// With returns a context whose requests remember which hosts have answered. They call warn with
// messages for the user, unless it is nil.
func With(ctx context.Context, warn func(string)) context.Context {
	return context.WithValue(ctx, settingsKey{}, &settings{warn: warn})
}

// WithSettingsOf returns ctx with the hosts and the hook of another context of With.
func WithSettingsOf(ctx, other context.Context) context.Context {
	return context.WithValue(ctx, settingsKey{}, settingsOf(other))
}

func settingsOf(ctx context.Context) *settings {
	if s, ok := ctx.Value(settingsKey{}).(*settings); ok {
		return s
	}
	return &settings{}
}

// Warnf sends a message to the hook of With, if there is one.
func Warnf(ctx context.Context, format string, args ...any) {
	if s := settingsOf(ctx); s.warn != nil {
		s.warn(fmt.Sprintf(format, args...))
	}
}

// warnWait reports the wait that a server asks for, once for all requests that wait together.
func warnWait(ctx context.Context, r *Refusal) {
	s := settingsOf(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now(); !now.Before(s.quiet) {
		s.quiet = now.Add(max(r.After, MaxWait))
		Warnf(ctx, "waiting %v because of a rate limit: %v", r.After.Round(time.Second), r)
	}
}

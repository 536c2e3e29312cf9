package source

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// settings are what the caller provides for remote files.
type settings struct {
	cache string
	warn  func(string)

	mu    sync.Mutex
	quiet time.Time // the end of the wait that was reported last
}

type settingsKey struct{}

// With returns a context for the functions of this package. They store listings of remote
// files below the directory cache, unless it is "". They call warn with messages for the
// user, unless it is nil.
func With(ctx context.Context, cache string, warn func(string)) context.Context {
	return context.WithValue(ctx, settingsKey{}, &settings{cache: cache, warn: warn})
}

func settingsOf(ctx context.Context) *settings {
	if s, ok := ctx.Value(settingsKey{}).(*settings); ok {
		return s
	}
	return &settings{}
}

func warnf(ctx context.Context, format string, args ...any) {
	if s := settingsOf(ctx); s.warn != nil {
		s.warn(fmt.Sprintf(format, args...))
	}
}

// warnWait reports the wait that a server asks for, once for all requests that wait together.
func warnWait(ctx context.Context, r *refusal) {
	s := settingsOf(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now(); !now.Before(s.quiet) {
		s.quiet = now.Add(r.after)
		warnf(ctx, "waiting %v for a rate limit: %v", r.after.Round(time.Second), r)
	}
}

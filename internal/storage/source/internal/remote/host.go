package remote

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Host tracks the availability and capabilities of a server or bucket.
type Host struct {
	name           string
	hasResponded   atomic.Bool // set by a successful request, which proves the address correct, or by AssumeReachable
	SupportsRanges atomic.Bool // whether the server honored the most recent Range header

	mu          sync.Mutex
	lastWarning time.Time
	isDown      bool // whether an outage was reported and no request has succeeded since
}

// HostOf returns the session's Host for the URL name, which must not contain secrets.
func HostOf(ctx context.Context, name string) *Host {
	parts := strings.SplitN(name, "/", 4)
	name = strings.Join(parts[:min(3, len(parts))], "/")
	h, _ := sessionOf(ctx).hosts.LoadOrStore(name, &Host{name: name})
	return h.(*Host)
}

// AssumeReachable marks the host of url as having responded before, so that requests in the session of ctx wait out
// an outage instead of failing quickly.
func AssumeReachable(ctx context.Context, url string) {
	HostOf(ctx, url).hasResponded.Store(true)
}

// warnUnavailable warns that the host is down once downtime reaches 3 seconds. It warns at most once every 30 seconds
// per host.
func (h *Host) warnUnavailable(ctx context.Context, downtime time.Duration, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if downtime >= 3*time.Second && time.Since(h.lastWarning) >= 30*time.Second {
		h.lastWarning, h.isDown = time.Now(), true
		timeout := policyOf(ctx).timeout()
		Warnf(ctx, "%s is unavailable, retrying for up to %v: %v", h.name, (timeout - downtime).Round(time.Second), err)
	}
}

// recordSuccess marks the host as reachable. If an outage was reported, it tells the user that the host has
// recovered.
func (h *Host) recordSuccess(ctx context.Context) {
	h.hasResponded.Store(true)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.isDown {
		h.isDown = false
		Warnf(ctx, "%s is available again", h.name)
	}
}

package source

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// host is what is known of a server or a bucket.
type host struct {
	name     string
	answered atomic.Bool // whether a request has succeeded, so that its address is right
	ranges   atomic.Bool // whether it has obeyed the last Range

	mu     sync.Mutex
	warned time.Time
	down   bool // whether the last warning says so
}

// host returns the host of a URL without secrets.
func (s *settings) host(name string) *host {
	parts := strings.SplitN(name, "/", 4)
	name = strings.Join(parts[:min(3, len(parts))], "/")
	h, _ := s.hosts.LoadOrStore(name, &host{name: name})
	return h.(*host)
}

// AssumeReachable lets requests with a context of With wait out an outage of the host of url, as if
// that had answered before.
func AssumeReachable(ctx context.Context, url string) {
	settingsOf(ctx).host(url).answered.Store(true)
}

// fails warns of a request that has failed for some time, twice a minute for all requests.
func (h *host) fails(ctx context.Context, down time.Duration, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if down >= 3*time.Second && time.Since(h.warned) >= 30*time.Second {
		h.warned, h.down = time.Now(), true
		timeout := policyOf(ctx).timeout()
		warnf(ctx, "%s is unavailable, retrying for up to %v: %v", h.name, (timeout - down).Round(time.Second), err)
	}
}

// works notes that a request has succeeded.
func (h *host) works(ctx context.Context) {
	h.answered.Store(true)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.down {
		h.down = false
		warnf(ctx, "%s answers again", h.name)
	}
}

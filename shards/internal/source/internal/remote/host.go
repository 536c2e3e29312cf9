package remote

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Host is what is known of a server or a bucket.
type Host struct {
	name     string
	answered atomic.Bool // whether a request has succeeded, so that its address is right
	Ranges   atomic.Bool // whether it has obeyed the last Range

	mu     sync.Mutex
	warned time.Time
	down   bool // whether the last warning says so
}

// HostOf returns the host of a URL without secrets.
func HostOf(ctx context.Context, name string) *Host {
	parts := strings.SplitN(name, "/", 4)
	name = strings.Join(parts[:min(3, len(parts))], "/")
	h, _ := settingsOf(ctx).hosts.LoadOrStore(name, &Host{name: name})
	return h.(*Host)
}

// AssumeReachable lets requests with a context of With wait out an outage of the host of url, as if
// that had answered before.
func AssumeReachable(ctx context.Context, url string) {
	HostOf(ctx, url).answered.Store(true)
}

// fails warns of a request that has failed for some time, twice a minute for all requests.
func (h *Host) fails(ctx context.Context, down time.Duration, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if down >= 3*time.Second && time.Since(h.warned) >= 30*time.Second {
		h.warned, h.down = time.Now(), true
		timeout := policyOf(ctx).timeout()
		Warnf(ctx, "%s is unavailable, retrying for up to %v: %v", h.name, (timeout - down).Round(time.Second), err)
	}
}

// works notes that a request has succeeded.
func (h *Host) works(ctx context.Context) {
	h.answered.Store(true)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.down {
		h.down = false
		Warnf(ctx, "%s is available again", h.name)
	}
}

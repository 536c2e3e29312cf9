// Package timing measures where a pipeline's storage layer spends its time. As in net/http/httptrace, the
// instrumentation is carried in a context.
package timing

import (
	"context"
	"sync"
	"time"
)

// Activity identifies a category of work whose duration is measured.
type Activity int

// The measured activities.
const (
	Opening     Activity = iota // Open waits for parts that aren't in the cache
	Blocked                     // a batch waits for parts that aren't in the cache
	Filling                     // a part is fetched and decoded
	Downloading                 // within Filling, the decoder waits for the network
	numActivities
)

// Meter sums the time of each activity over all goroutines.
type Meter [numActivities]Clock

type key struct{}

// With returns a copy of ctx whose activities are recorded in m.
func With(ctx context.Context, m *Meter) context.Context { return context.WithValue(ctx, key{}, m) }

// Start starts timing a on the Meter in ctx, and returns the Clock to stop. If ctx has no Meter, the measurement is
// discarded.
func Start(ctx context.Context, a Activity) *Clock {
	m, ok := ctx.Value(key{}).(*Meter)
	if !ok {
		m = &discardMeter
	}
	return m[a].Start()
}

var discardMeter Meter

// Sum returns the total time spent on a so far.
func (m *Meter) Sum(a Activity) time.Duration { return m[a].Sum() }

// Clock accumulates the time that goroutines spend between Start and Stop. Intervals that are still running are
// included, so that a stalled read is visible.
type Clock struct {
	mu      sync.Mutex
	running int
	sum     time.Duration
	last    time.Time // when sum was last updated
}

// Start begins a timed interval, and returns c.
func (c *Clock) Start() *Clock {
	c.advance(1)
	return c
}

// Stop ends an interval begun by Start.
func (c *Clock) Stop() { c.advance(-1) }

// Sum returns the total duration of all intervals so far.
func (c *Clock) Sum() time.Duration { return c.advance(0) }

func (c *Clock) advance(delta int) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now() // read under the lock, or out-of-order times could decrease the sum
	c.sum += time.Duration(c.running) * now.Sub(c.last)
	c.last = now
	c.running += delta
	return c.sum
}

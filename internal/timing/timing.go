// Package timing measures the work below a pipeline, as net/http/httptrace does for a request.
package timing

import (
	"context"
	"sync/atomic"
	"time"
)

// Activity is something that takes time.
type Activity int

// The activities.
const (
	Opening     Activity = iota // Open waits for parts that aren't in the cache
	Blocked                     // a batch waits for such parts
	Filling                     // a part is fetched and decoded
	Downloading                 // within Filling, the decoder waits for the network
	activities
)

// Meter sums the time of each activity over all goroutines.
type Meter [activities]atomic.Int64

type key struct{}

// With returns a context whose activities the meter measures.
func With(ctx context.Context, m *Meter) context.Context { return context.WithValue(ctx, key{}, m) }

// Add adds the time since began to the context's meter, if it has one.
func Add(ctx context.Context, a Activity, began time.Time) {
	if m, ok := ctx.Value(key{}).(*Meter); ok {
		m[a].Add(int64(time.Since(began)))
	}
}

// Sum returns the time of an activity so far.
func (m *Meter) Sum(a Activity) time.Duration { return time.Duration(m[a].Load()) }

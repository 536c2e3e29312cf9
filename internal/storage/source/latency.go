package source

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"time"
)

// latencyTracker records typical request durations, in order to detect stalled requests.
type latencyTracker struct {
	isHedging atomic.Bool // whether a duplicate of a stalled request is in flight

	mu     sync.Mutex
	bySize [64]struct { // indexed by bits.Len of the request size
		count int
		mean  time.Duration // moving average of the request duration
	}
}

func (p *latencyTracker) record(n int, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := &p.bySize[bits.Len(uint(n))]
	u.count++
	u.mean += (took - u.mean) / time.Duration(min(u.count, 16))
}

// hedgeTimer returns a channel that fires when a request for n bytes, started now, has taken much longer than usual.
// It returns nil if too few requests of a similar size have finished to estimate that time.
func (p *latencyTracker) hedgeTimer(n int) <-chan time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := p.bySize[bits.Len(uint(n))]
	if u.count < 8 {
		return nil
	}
	return time.After(4*u.mean + 200*time.Millisecond)
}

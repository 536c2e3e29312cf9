package source

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"time"
)

// latency records how long requests take, to notice one that hangs.
type latency struct {
	hedging atomic.Bool // whether a request is sent a second time now

	mu    sync.Mutex
	usual [64]struct { // by the number of bits of the length
		count int
		mean  time.Duration // recent requests weigh more
	}
}

func (p *latency) add(n int, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := &p.usual[bits.Len(uint(n))]
	u.count++
	u.mean += (took - u.mean) / time.Duration(min(u.count, 16))
}

// late returns a channel that is ready when a request for n bytes that begins now
// has taken much longer than others. It is nil if few have ended yet.
func (p *latency) late(n int) <-chan time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := p.usual[bits.Len(uint(n))]
	if u.count < 8 {
		return nil
	}
	return time.After(4*u.mean + 200*time.Millisecond)
}

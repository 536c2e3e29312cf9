package residency

import (
	"cmp"
	"sync"
)

// position identifies a training step by its epoch and its index within that epoch.
type position struct{ epoch, index int }

func (p position) compare(q position) int {
	return cmp.Or(cmp.Compare(p.epoch, q.epoch), cmp.Compare(p.index, q.index))
}

// maxLag is the maximum number of steps by which one reader may trail the others. A read of an even earlier step
// means that the training loop has rewound.
const maxLag = 64

// readProgress tracks the latest step that readers have reached. Several steps may be read concurrently and out of
// order.
type readProgress struct {
	mu      sync.Mutex
	started bool
	latest  position
	lag     int      // largest number of steps by which a reader has trailed latest
	wakeAt  position // step at which the manager wants to be woken
}

// recordStep records that the step at pos is being read, and reports whether the manager should be woken.
func (c *readProgress) recordStep(pos position) (wake bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	behind := c.latest.index - pos.index
	switch {
	case !c.started:
	case pos.epoch == c.latest.epoch && behind >= 0 && behind <= maxLag:
		c.lag = max(c.lag, behind)
		return false
	case pos.epoch == c.latest.epoch-1 && behind < 0 && c.latest.index < maxLag:
		return false // one of the last steps of the previous epoch
	}
	c.started = true
	c.latest = pos
	return pos.epoch != c.wakeAt.epoch || pos.index >= c.wakeAt.index
}

func (c *readProgress) get() (latest position, lag int, started bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest, c.lag, c.started
}

func (c *readProgress) setWakeAt(pos position) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wakeAt = pos
}

// reset clears the recorded progress when the sampling order changes.
func (c *readProgress) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started = false
	c.lag = 0
	c.wakeAt = position{}
}

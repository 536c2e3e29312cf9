package residency

import (
	"cmp"
	"sync"
)

// position identifies a step of an order.
type position struct{ epoch, index int }

func (p position) compare(q position) int {
	return cmp.Or(cmp.Compare(p.epoch, q.epoch), cmp.Compare(p.index, q.index))
}

// maxLag is the most steps that a reader may be behind the others. An earlier step means that the
// training loop has gone back.
const maxLag = 64

// readProgress records how far the readers have come. They read several steps at once, in any order.
type readProgress struct {
	mu      sync.Mutex
	started bool
	latest  position
	lag     int      // the most steps that a reader was behind latest
	alarm   position // the manager has work from this step on
}

// move records that a step is being read, and reports whether to wake the manager.
func (c *readProgress) move(to position) (wake bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	behind := c.latest.index - to.index
	switch {
	case !c.started:
	case to.epoch == c.latest.epoch && behind >= 0 && behind <= maxLag:
		c.lag = max(c.lag, behind)
		return false
	case to.epoch == c.latest.epoch-1 && behind < 0 && c.latest.index < maxLag:
		return false // one of the last steps of the previous epoch
	}
	c.started = true
	c.latest = to
	return to.epoch != c.alarm.epoch || to.index >= c.alarm.index
}

func (c *readProgress) get() (latest position, lag int, started bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest, c.lag, c.started
}

func (c *readProgress) setAlarm(alarm position) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.alarm = alarm
}

// reset forgets the steps of an earlier order.
func (c *readProgress) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started = false
	c.lag = 0
	c.alarm = position{}
}

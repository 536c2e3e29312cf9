package pinned

import (
	"context"
	"runtime/trace"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// The names of the regions in a trace.
const (
	waitRegion = "shardfeed.wait"
	copyRegion = "shardfeed.copy"
)

// A consumer is the body of one range loop over a Feeder. It tracks whether the body may be called again,
// and records the time spent in it and between its calls, in the statistics and in the trace.
type consumer struct {
	feeder *Feeder
	yield  func(*batch.Batch, error) bool

	// running is true while the body runs. It stays true if the body panics, which is how deferred functions
	// tell that panic from others.
	running bool
	ended   bool // the body has exited the loop or has received an error

	ctx        context.Context // the context for trace regions
	waitRegion *trace.Region   // open unless the body is running
}

// newConsumer starts the wait for the first batch. The caller must call close.
func newConsumer(ctx context.Context, f *Feeder, yield func(*batch.Batch, error) bool) *consumer {
	c := &consumer{feeder: f, yield: yield, ctx: ctx}
	f.beginWait()
	c.beginWaitRegion()
	return c
}

// yieldBatch runs the body with a batch. It updates the statistics even if the body panics.
func (c *consumer) yieldBatch(b *batch.Batch) {
	start := time.Now()
	defer func() {
		c.feeder.addStats(FeederStats{Steps: 1, Bytes: int64(b.Bytes()), Work: time.Since(start)})
	}()
	c.ended = !c.callYield(b, nil)
	if !c.ended {
		c.feeder.beginWait()
	}
}

// yieldError runs the body with an error, which is the last item of the loop.
func (c *consumer) yieldError(err error) {
	c.callYield(nil, err)
	c.ended = true
}

// callYield runs the body outside the wait region, and reports whether it wants more items.
func (c *consumer) callYield(b *batch.Batch, err error) bool {
	c.feeder.endWait()
	c.waitRegion.End()
	defer c.beginWaitRegion()
	c.running = true
	more := c.yield(b, err)
	c.running = false
	return more
}

// beginWaitRegion begins the trace region that lasts until the next call of the body, or until close.
func (c *consumer) beginWaitRegion() { c.waitRegion = trace.StartRegion(c.ctx, waitRegion) }

// close ends the last wait and its region.
func (c *consumer) close() {
	c.feeder.endWait()
	c.waitRegion.End()
}

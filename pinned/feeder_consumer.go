package pinned

import (
	"context"
	"runtime/trace"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// Names of the runtime/trace regions.
const (
	waitRegion = "shardfeed.wait"
	copyRegion = "shardfeed.copy"
)

// A consumer wraps the yield function of a range loop over a Feeder. It tracks whether yield may be called again, and
// records the time spent in and between its calls in the statistics and the execution trace.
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

// newConsumer wraps the yield function of a range loop over f and starts timing the wait for the first batch. The
// caller must close the returned consumer.
func newConsumer(ctx context.Context, f *Feeder, yield func(*batch.Batch, error) bool) *consumer {
	c := &consumer{feeder: f, yield: yield, ctx: ctx}
	f.beginWait()
	c.beginWaitRegion()
	return c
}

// yieldBatch passes b to the body of the user's range loop. It updates the statistics even if the body panics.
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

// yieldError passes err to the body of the user's range loop and marks the loop as ended.
func (c *consumer) yieldError(err error) {
	c.callYield(nil, err)
	c.ended = true
}

// callYield passes b and err to the body of the user's range loop and reports whether the loop continues. The time
// spent in the body does not count as waiting for data.
func (c *consumer) callYield(b *batch.Batch, err error) bool {
	c.feeder.endWait()
	c.waitRegion.End()
	defer c.beginWaitRegion()
	c.running = true
	more := c.yield(b, err)
	c.running = false
	return more
}

// beginWaitRegion starts the runtime/trace region that covers the time spent waiting for the next batch.
func (c *consumer) beginWaitRegion() { c.waitRegion = trace.StartRegion(c.ctx, waitRegion) }

// close stops measuring the time spent waiting for data and ends the open trace region.
func (c *consumer) close() {
	c.feeder.endWait()
	c.waitRegion.End()
}

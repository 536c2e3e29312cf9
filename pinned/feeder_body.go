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

// A loopBody is the body of one range loop over a Feeder. It tracks whether the body may be called again,
// and records the time spent in it and between its calls, in the statistics and in the trace.
type loopBody struct {
	feeder *Feeder
	yield  func(*batch.Batch, error) bool

	// running is true while the body runs. It stays true if the body panics, which is how deferred functions
	// tell that panic from others.
	running bool
	ended   bool // the body has exited the loop or has received an error

	ctx     context.Context // the context for trace regions
	waiting *trace.Region   // open unless the body is running
}

// newLoopBody starts the wait for the first batch. The caller must call close.
func newLoopBody(ctx context.Context, f *Feeder, yield func(*batch.Batch, error) bool) *loopBody {
	body := &loopBody{feeder: f, yield: yield, ctx: ctx}
	f.beginWait()
	body.beginWaitRegion()
	return body
}

// sendBatch runs the body with a batch. It updates the statistics even if the body panics.
func (body *loopBody) sendBatch(b *batch.Batch) {
	start := time.Now()
	defer func() {
		body.feeder.addStats(FeederStats{Steps: 1, Bytes: int64(b.Bytes()), Work: time.Since(start)})
	}()
	body.ended = !body.call(b, nil)
	if !body.ended {
		body.feeder.beginWait()
	}
}

// sendError runs the body with an error, which is the last item of the loop.
func (body *loopBody) sendError(err error) {
	body.call(nil, err)
	body.ended = true
}

// call runs the body outside the wait region, and reports whether it wants more items.
func (body *loopBody) call(b *batch.Batch, err error) bool {
	body.feeder.endWait()
	body.waiting.End()
	defer body.beginWaitRegion()
	body.running = true
	more := body.yield(b, err)
	body.running = false
	return more
}

// beginWaitRegion begins the trace region that lasts until the next call of the body, or until close.
func (body *loopBody) beginWaitRegion() { body.waiting = trace.StartRegion(body.ctx, waitRegion) }

// close ends the last wait and its region.
func (body *loopBody) close() {
	body.feeder.endWait()
	body.waiting.End()
}

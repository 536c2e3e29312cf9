package pinned

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime/debug"
	"runtime/trace"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// Source yields the batches of epochs first to end-1, starting at step index skip of the
// first one. If it fails, the error is the last item. A batch is valid until the
// loop's body returns. loader.Loader.Epochs is a Source.
type Source func(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error]

// Feeder copies the batches of a Source to device memory while the program uses
// earlier ones. It cycles through a few buffers in device memory, each of which holds one batch.
//
// In go tool trace, the region "shardfeed.wait" is the time between the bodies of
// a loop. Within it, "shardfeed.copy" is the time in which the loop starts a copy
// or waits for one. Time spent on the device is not shown.
type Feeder struct {
	source  Source
	dev     Device
	buffers []Mem // each is allocated on first use, and has Len 0 until then; Close empties the slice

	busy    atomic.Bool // a loop or Close is running
	lateErr error       // errors that finished loops never received, for Close to return
	// copyTimeout limits how long awaitReadable waits for a copy.
	copyTimeout time.Duration

	mu    sync.Mutex
	stats FeederStats
}

// The names of the regions in a trace.
const (
	waitRegion = "shardfeed.wait"
	copyRegion = "shardfeed.copy"
)

var errBusy = errors.New("pinned: the feeder is in use; finish the current iteration first")

// FeederConfig configures a Feeder. The zero FeederConfig suits most programs.
type FeederConfig struct {
	// Depth is the number of batches in device memory. 0 means 2: one in use
	// and one being copied. With 1, copies and compute do not overlap.
	Depth int
}

// FeederStats describes all loops over a Feeder so far.
type FeederStats struct {
	Steps int           // number of batches delivered
	Bytes int64         // size of these batches
	Wait  time.Duration // time that loops waited for a batch, or for the error that came instead
	Work  time.Duration // time spent in the bodies of loops
}

// NewFeeder returns a feeder that copies the batches of source to dev. The
// caller closes it before the device.
func NewFeeder(source Source, dev Device, cfg FeederConfig) *Feeder {
	if cfg.Depth <= 0 {
		cfg.Depth = 2
	}
	return &Feeder{source: source, dev: dev, buffers: make([]Mem, cfg.Depth), copyTimeout: 5 * time.Second}
}

// Stats returns the current statistics. It may be called at any time.
func (f *Feeder) Stats() FeederStats {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stats
}

// Close waits for the compute queued so far and frees the device memory. It
// also returns errors of the device that came after the end of a loop. It fails
// inside a loop. If it fails, it may be called again.
func (f *Feeder) Close() error {
	if !f.busy.CompareAndSwap(false, true) {
		return errBusy
	}
	defer f.busy.Store(false)
	lateErr := f.lateErr
	f.lateErr = nil
	if err := f.awaitCompute(); err != nil {
		return errors.Join(lateErr, fmt.Errorf("pinned: failed to close the feeder: %w", err))
	}
	return errors.Join(lateErr, f.free())
}

// awaitCompute waits for the compute queued so far.
func (f *Feeder) awaitCompute() error {
	allocated := slices.IndexFunc(f.buffers, func(m Mem) bool { return m.Len > 0 })
	if allocated < 0 {
		return nil // nothing was copied yet
	}
	if err := f.dev.DelayCopies(); err != nil {
		return fmt.Errorf("failed to make the copy stream wait for the compute stream: %w", err)
	}
	// Copies now wait for the compute stream, so an empty copy finishes when that stream does.
	fence, err := f.dev.Copy(f.buffers[allocated], nil)
	if err == nil {
		err = fence.Wait(context.Background())
	}
	if err != nil {
		return fmt.Errorf("failed to wait for the compute stream: %w", err)
	}
	return nil
}

// free frees the buffers. It keeps those that the device fails to free.
func (f *Feeder) free() error {
	var errs []error
	f.buffers = slices.DeleteFunc(f.buffers, func(m Mem) bool {
		if m.Len == 0 {
			return true
		}
		err := f.dev.Free(m)
		if err != nil {
			errs = append(errs, fmt.Errorf("pinned: failed to free a buffer of %d bytes: %w", m.Len, err))
		}
		return err == nil
	})
	return errors.Join(errs...)
}

// Epoch yields the batches of one epoch in device memory, starting at step index skip.
// It is [Feeder.Epochs] for a single epoch.
func (f *Feeder) Epoch(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error] {
	return f.Epochs(ctx, epoch, skip, epoch+1)
}

// Epochs yields the source's batches of epochs first to end-1 in device memory, starting at step index
// skip of the first epoch. While the loop body uses one batch, the next one is copied. Compute work that
// the body queues automatically waits until its batch has been copied.
//
// If the host can read device memory, the copy finishes before the body starts. If earlier compute work
// delays that copy by 5 seconds, the body receives a copy of the batch on the heap instead.
//
// An error is always the last item, and has a nil batch. Errors from the source are returned unwrapped.
// If ctx is cancelled, the next item is an error with its cause.
//
// Only one loop at a time may use a Feeder. All copies have ended when the loop
// ends, also after a break or a panic.
func (f *Feeder) Epochs(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		if !f.busy.CompareAndSwap(false, true) {
			yield(nil, errBusy)
			return
		}
		defer f.busy.Store(false)
		if closed := len(f.buffers) == 0; closed {
			yield(nil, errors.New("pinned: the feeder is closed"))
			return
		}
		it := &iteration{Feeder: f, ctx: ctx, yield: yield, waitStart: time.Now()}
		it.beginWait()
		defer it.finish()
		// Compute from the previous loop may still read the buffers, so new copies must wait for it.
		// That loop normally arranged this already, but its call to DelayCopies may have failed.
		if err := f.dev.DelayCopies(); err != nil {
			it.fail(fmt.Errorf("pinned: epoch %d: failed to make the copy stream wait for the compute stream: %w", first, err))
			return
		}
		// Run the main part of the loop, until the source ends, an error occurs, or the body exits the loop.
		err := it.copyAndDeliver(ctx, first, skip, end)
		// Copies run ahead of the body, so the last batches are still pending. Unless the loop is already
		// done, deliver them, and only then any error.
		for !it.done && len(it.pending) > 0 {
			it.deliverOldest(ctx)
		}
		if err != nil && !it.done {
			// A failed copy is also saved in it.unreported, for Close to return. Do not report it twice.
			it.unreported = nil
			it.callBody(nil, err)
		}
	}
}

// An iteration holds the state of one range loop over a Feeder.
//
// The device has two work queues: the copy stream and the compute stream. Each batch goes through these steps:
//
//  1. startCopy queues its copy to a free buffer.
//  2. deliverOldest makes the compute stream wait for that copy (Fence.DelayCompute).
//  3. yieldBatch runs the loop body, and then makes later copies wait for the compute that the body
//     queued (Device.DelayCopies). That makes it safe to reuse the buffer.
//  4. retireOldest waits for the copy to end, and releases the batch in host memory.
//
// The loop receives at most one error, as its last item:
//
//   - An error from the source or from step 1 is held back until the earlier batches are delivered.
//   - An error from steps 2 to 4 is passed to the loop at once.
//
// If the loop ends before it receives an error, Feeder.Close returns failures of copies and of synchronization.
// A source error or a failed allocation is dropped: it concerns a batch that the loop never asked for.
type iteration struct {
	*Feeder
	yield      func(*batch.Batch, error) bool
	pending    []pendingCopy // running copies, in order; at most one for each buffer
	next       int           // index of the next buffer to fill
	waitStart  time.Time     // when the loop began to wait
	inBody     bool          // the body is running, or has panicked
	done       bool          // the loop has exited or has received an error
	unreported error         // errors that this loop has not received; finish adds them to Feeder.lateErr

	ctx     context.Context // the context for trace regions
	waiting *trace.Region   // open unless the body is running
}

// pendingCopy is a batch that is being copied. The host's batch is retained until
// the copy has ended.
type pendingCopy struct {
	device *batch.Batch // the destination, in device memory
	host   *batch.Batch // the original, in host memory
	fence  Fence        // signals the end of the copy
}

// copyAndDeliver starts a copy for each batch of the source. Whenever all buffers are in use, it delivers the oldest
// batch to the loop. It stops at the first error from the source or from starting a copy.
// A panic in the source becomes an error too.
func (it *iteration) copyAndDeliver(ctx context.Context, first, skip, end int) (err error) {
	defer func() {
		if it.inBody {
			return // do not recover a panic from the loop body
		}
		if v := recover(); v != nil {
			err = fmt.Errorf("pinned: epoch %d: the batch source panicked: %v\n%s", first, v, debug.Stack())
			if it.done { // the source panicked while stopping, so only Close can report it
				it.unreported = errors.Join(it.unreported, err)
			}
		}
	}()
	for host, err := range it.source(ctx, first, skip, end) {
		if err != nil {
			return err
		}
		if err := it.startCopy(host); err != nil {
			return err
		}
		if len(it.pending) == len(it.buffers) {
			it.deliverOldest(ctx)
			if it.done {
				return nil
			}
		}
	}
	return nil
}

// startCopy begins copying a batch to the next buffer.
func (it *iteration) startCopy(host *batch.Batch) error {
	defer trace.StartRegion(it.ctx, copyRegion).End()
	if err := it.grow(it.next, host.Bytes()); err != nil {
		return stepError(host.Step, "failed to allocate device memory", err)
	}
	mem := it.buffers[it.next].Slice(0, host.Bytes())
	fence, err := it.dev.Copy(mem, host.Slab)
	if err != nil {
		// Keep the error for Close, in case the loop exits before it reaches this batch.
		it.unreported = stepError(host.Step, "failed to copy the batch", err)
		return it.unreported
	}
	host.Retain()
	deviceBatch := &batch.Batch{
		Step:    host.Step,
		Sources: host.Sources,
		Origins: host.Origins,
		Dropped: host.Dropped,
		Nulls:   host.Nulls,
		Kinds:   host.Kinds,
		Traits:  host.Traits,
		Layout:  host.Layout,
		Slab:    mem.Bytes,
		Addr:    mem.Addr,
	}
	it.pending = append(it.pending, pendingCopy{deviceBatch, host, fence})
	it.next = (it.next + 1) % len(it.buffers)
	return nil
}

// grow makes f.buffers[buffer] large enough for a batch, since batches can vary in size. Reallocating has to
// wait for all compute work, so it adds headroom to make that rare.
func (f *Feeder) grow(buffer, bytes int) error {
	old := f.buffers[buffer]
	if old.Len >= max(1, bytes) { // even an empty batch gets 1 byte, because Len 0 means unallocated
		return nil
	}
	if old.Len > 0 {
		if err := f.awaitCompute(); err != nil {
			return err
		}
		if err := f.dev.Free(old); err != nil {
			return err
		}
		f.buffers[buffer] = Mem{}
		bytes += bytes / 8
	}
	m, err := f.dev.Alloc(max(1, bytes))
	if err == nil {
		f.buffers[buffer] = m
	}
	return err
}

// deliverOldest runs the loop's body with the oldest pending batch (steps 2 to 4 above).
func (it *iteration) deliverOldest(ctx context.Context) {
	b := it.pending[0].device
	if ctx.Err() != nil {
		it.fail(stepError(b.Step, "failed to deliver the batch", context.Cause(ctx)))
		return
	}
	if err := it.pending[0].fence.DelayCompute(); err != nil {
		it.fail(stepError(b.Step, "failed to make the compute stream wait for the copy", err))
		return
	}
	if err := it.awaitReadable(ctx, it.pending[0]); err != nil { // may replace b.Slab with a heap copy
		it.fail(err)
		return
	}
	delayErr := it.yieldBatch(b)
	copyErr := it.retireOldest()
	if err := errors.Join(delayErr, copyErr); err != nil {
		it.fail(err)
	}
}

// awaitReadable waits for a batch's copy if the host can read device memory, because the loop body
// may then access the batch directly.
//
// This wait could deadlock: the copy waits for earlier compute work, and that work may be waiting for the
// next loop body, for example to receive from a channel. So after a timeout, the body gets a heap copy of
// the batch instead. From then on, every batch whose copy is not ready gets a heap copy without waiting.
func (it *iteration) awaitReadable(ctx context.Context, pending pendingCopy) error {
	b := pending.device
	hostCanRead := b.Slab != nil // Slab is the batch's memory as a Go slice
	if !hostCanRead {
		return nil
	}
	defer trace.StartRegion(it.ctx, copyRegion).End()
	timeoutCtx, cancel := context.WithTimeout(ctx, it.copyTimeout)
	defer cancel()
	err := pending.fence.Wait(timeoutCtx)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return stepError(b.Step, "failed to deliver the batch", context.Cause(ctx))
	case timeoutCtx.Err() != nil && errors.Is(err, context.DeadlineExceeded):
		// The wait timed out. Fall back to a heap copy, and do not wait for later batches.
		it.copyTimeout = 0
		b.Slab, err = batch.Heap.Get(len(pending.host.Slab))
		copy(b.Slab, pending.host.Slab)
		return err
	}
	// The copy itself failed. Retire it now, so that finish does not report the same error again.
	_ = it.retireOldest()
	return stepError(b.Step, "failed to copy the batch", err)
}

// yieldBatch runs the loop's body with b. Afterward, even if the body panicked, it updates the statistics and
// makes later copies wait for the compute that the body queued. It returns an error only if that last step fails.
func (it *iteration) yieldBatch(b *batch.Batch) (err error) {
	begin := time.Now()
	defer func() {
		it.recordStep(b, begin)
		if err = it.dev.DelayCopies(); err != nil {
			err = stepError(b.Step, "failed to make the copy stream wait for the compute stream", err)
		}
		if it.inBody { // the body panicked, so err cannot be returned
			it.unreported = errors.Join(it.unreported, err)
		}
	}()
	it.callBody(b, nil)
	return nil
}

// recordStep adds a delivered batch to the statistics. Its loop body began at bodyStart and has just ended.
func (it *iteration) recordStep(b *batch.Batch, bodyStart time.Time) {
	bodyEnd := time.Now()
	it.mu.Lock()
	it.stats.Steps++
	it.stats.Bytes += int64(b.Bytes())
	it.stats.Wait += bodyStart.Sub(it.waitStart)
	it.stats.Work += bodyEnd.Sub(bodyStart)
	it.mu.Unlock()
	it.waitStart = bodyEnd
}

// callBody yields a batch or an error to the loop body, and sets it.done if the loop must get no more items.
func (it *iteration) callBody(b *batch.Batch, err error) {
	if err != nil { // for a batch, recordStep records the wait instead
		it.mu.Lock()
		it.stats.Wait += time.Since(it.waitStart)
		it.mu.Unlock()
	}
	it.waiting.End()
	defer it.beginWait()
	it.inBody = true
	more := it.yield(b, err)
	it.inBody = false // not reached if the body panics, which is how deferred functions detect that
	it.done = !more || err != nil
}

// beginWait begins the region that lasts until the next body, or the end of the loop.
func (it *iteration) beginWait() { it.waiting = trace.StartRegion(it.ctx, waitRegion) }

// fail passes an error to the loop, or to Close if the loop has ended.
func (it *iteration) fail(err error) {
	if it.done {
		it.unreported = errors.Join(it.unreported, err)
	} else {
		it.callBody(nil, err)
	}
}

// retireOldest waits for the oldest copy and releases its host batch.
func (it *iteration) retireOldest() error {
	defer trace.StartRegion(it.ctx, copyRegion).End()
	oldest := it.pending[0]
	it.pending = slices.Delete(it.pending, 0, 1)
	defer oldest.host.Release()
	// The copy still reads the batch, so wait even if ctx is cancelled.
	if err := oldest.fence.Wait(context.Background()); err != nil {
		return stepError(oldest.device.Step, "failed to copy the batch", err)
	}
	return nil
}

// finish waits for all copies, and hands the unreported errors to the Feeder, for Close to return.
func (it *iteration) finish() {
	defer it.waiting.End()
	for len(it.pending) > 0 {
		it.unreported = errors.Join(it.unreported, it.retireOldest())
	}
	it.lateErr = errors.Join(it.lateErr, it.unreported)
}

// stepError adds the step and the failed operation to an error.
func stepError(step batch.Step, failure string, err error) error {
	return fmt.Errorf("pinned: epoch %d, step %d: %s: %w", step.Epoch, step.Index, failure, err)
}

package cuda

import (
	"context"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/pinned/cuda/internal/cu"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// Most driver calls are made by a function that Device.Do or Device.Queue runs, and passes a Thread
// to. Calls that may block use runBlockingCall instead.
//
// driver.Failed adds the name of the driver call to an error, and returns nil for nil.

// Event marks a point in a stream: the end of the work that was queued when the
// event was recorded.
type Event struct {
	e     cu.Event
	d     *Device
	timed bool // the event stores a timestamp
}

// Record records an event after the work that is queued on s. The caller
// releases it.
func (t *Thread) Record(s Stream) (*Event, error) { return t.record(s, false) }

// RecordTime is like Record, but the event also stores a GPU timestamp for Elapsed.
// That makes it a little slower.
func (t *Thread) RecordTime(s Stream) (*Event, error) { return t.record(s, true) }

// record records a CUDA event on stream s and returns it. If timed is true, the event also captures a GPU timestamp.
func (t *Thread) record(s Stream, timed bool) (*Event, error) {
	e, err := t.d.getEvent(timed)
	if err != nil {
		return nil, err
	}
	if err := driver.Failed("cuEventRecord", e.e.Record(s.s)); err != nil {
		e.Release()
		return nil, err
	}
	return e, nil
}

// getEvent returns a CUDA event from the free list, or creates one if none is available. timed specifies whether the
// event must support timing.
func (d *Device) getEvent(timed bool) (*Event, error) {
	d.idleMu.Lock()
	defer d.idleMu.Unlock()
	for i, e := range slices.Backward(d.idleEvents) {
		if e.timed == timed {
			d.idleEvents = slices.Delete(d.idleEvents, i, i+1)
			return e, nil
		}
	}
	if timed {
		e, err := cu.MakeEvent(cu.BlockingSyncEvent)
		return &Event{e: e, d: d, timed: true}, driver.Failed("cuEventCreate", err)
	}
	e, err := cu.MakeEvent(cu.DisableTiming | cu.BlockingSyncEvent)
	return &Event{e: e, d: d}, driver.Failed("cuEventCreate", err)
}

// Release returns the event to the Device for reuse. Queued work that waits for the event is not affected.
// Release may be called from any goroutine, including inside Do. It does nothing if e is nil.
func (e *Event) Release() {
	if e != nil {
		e.d.idleMu.Lock()
		defer e.d.idleMu.Unlock()
		e.d.idleEvents = append(e.d.idleEvents, e)
	}
}

// Join makes all future work on stream s wait for event e. It does not block the CPU.
func (t *Thread) Join(s Stream, e *Event) error {
	return driver.Failed("cuStreamWaitEvent", s.s.Wait(e.e, 0))
}

// Done reports whether the work before an event has ended. If the work has failed,
// it returns the GPU's error.
func (t *Thread) Done(e *Event) (bool, error) {
	err := driver.Failed("cuEventQuery", e.e.Query())
	if err, ok := err.(*Error); ok && err.Code == driver.NotReady {
		return false, nil
	}
	return err == nil, err
}

// Await submits GPU work and waits for it to finish. It calls queue as [Device.Do] does; queue must
// enqueue the work and return an event recorded after it. Await waits for that event and then releases it.
func (d *Device) Await(ctx context.Context, queue func(t *Thread) (*Event, error)) error {
	var end *Event
	err := d.Do(func(t *Thread) (err error) {
		end, err = queue(t)
		return err
	})
	if err != nil {
		return err
	}
	defer end.Release()
	return d.Wait(ctx, end)
}

// Wait blocks until the work before an event has finished, or until ctx is done. If the
// work has failed, it returns the GPU's error. The caller may release the event once
// Wait has returned, even if the work is still running.
func (d *Device) Wait(ctx context.Context, e *Event) error {
	if ctx.Err() != nil { // don't wait, but prefer the work's result if it has already finished
		return d.Do(func(t *Thread) error {
			if done, err := t.Done(e); done || err != nil {
				return err
			}
			return context.Cause(ctx)
		})
	}
	result := d.runBlockingCall(func() error { return driver.Failed("cuEventSynchronize", e.e.Synchronize()) })
	select {
	case err := <-result:
		return err
	case <-d.abandoned:
		return d.abandonErr
	case <-ctx.Done():
	}
	select {
	case err := <-result: // prefer the result if both are ready
		return err
	default:
		return context.Cause(ctx)
	}
}

// Elapsed returns the time from one event to another, on the GPU's clock. Both
// must come from RecordTime, and be done.
func (d *Device) Elapsed(from, to *Event) (time.Duration, error) {
	var milliseconds float64
	result := d.runBlockingCall(func() (err error) {
		milliseconds, err = from.e.Elapsed(to.e)
		return driver.Failed("cuEventElapsedTime", err)
	})
	callErr, err := receive(d, result)
	if err != nil {
		return 0, err
	}
	return time.Duration(milliseconds * float64(time.Millisecond)), callErr
}

// runBlockingCall runs f in a new goroutine with the CUDA context made current, and returns a channel that receives its
// error. Unlike a function passed to Do, f may block.
func (d *Device) runBlockingCall(f func() error) <-chan error {
	result := make(chan error, 1)
	// Close sets d.closed under the lock d.closeMu, and then waits for the goroutines in d.blockingCalls. Holding the
	// lock here ensures that Close also waits for the goroutine that is started below.
	d.closeMu.RLock()
	defer d.closeMu.RUnlock()
	if d.closed {
		result <- errClosed
		return result
	}
	if err := d.checkAbandoned(); err != nil {
		result <- err
		return result
	}
	d.blockingCalls.Go(func() { result <- d.withContext(f) })
	return result
}

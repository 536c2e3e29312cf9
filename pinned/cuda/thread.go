package cuda

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"slices"
	"time"
	"unsafe"

	"github.com/shardfeed/shardfeed/pinned/cuda/internal/cu"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// Thread gives a function passed to [Device.Do] access to the GPU. It is only valid until that function
// returns. Its methods queue work on the GPU and do not block.
type Thread struct{ d *Device }

// Stream is a queue of work on the GPU, which runs in order. Different streams
// run at the same time, unless Join orders them.
type Stream struct{ s cu.Stream }

// Handle returns the driver's CUstream, for NCCL and cuBLAS.
func (s Stream) Handle() uintptr { return uintptr(unsafe.Pointer(s.s.C())) }

// Compute returns the stream for kernels that use batches.
// pinned.Fence.DelayCompute and Device.DelayCopies synchronize it with the copy stream.
func (t *Thread) Compute() Stream { return t.d.compute }

// Copies returns the stream on which Device.Copy copies.
func (t *Thread) Copies() Stream { return t.d.copies }

// NewStream creates an additional stream. The caller must close it with CloseStream.
func (t *Thread) NewStream() (Stream, error) {
	s, err := newStream()
	if err == nil {
		t.d.allocations.streams[s] = true
	}
	return s, err
}

func newStream() (Stream, error) {
	s, err := cu.MakeStream(cu.NonBlocking)
	return Stream{s}, driver.Failed("cuStreamCreate", err) // Failed returns nil if err is nil
}

// destroy destroys the stream. Package cu clears the handle even on failure, but s is a copy,
// so the call can be retried.
func (s Stream) destroy() error { return driver.Failed("cuStreamDestroy", s.s.Destroy()) }

// CloseStream closes a stream from NewStream. What is queued on it still runs.
func (t *Thread) CloseStream(s Stream) error {
	if !t.d.allocations.streams[s] {
		return errors.New("cuda: cannot close a stream that is already closed or was not created by NewStream")
	}
	err := s.destroy()
	if err == nil {
		delete(t.d.allocations.streams, s)
	}
	return err
}

// Event marks a place in a stream: the end of the work that was queued when the
// event was recorded.
type Event struct {
	e     cu.Event
	d     *Device
	timed bool
}

// Record records an event after the work that is queued on s. The caller
// releases it.
func (t *Thread) Record(s Stream) (*Event, error) { return t.record(s, false) }

// RecordTime is like Record, but the event also stores a GPU timestamp for Elapsed.
// That makes it a little slower.
func (t *Thread) RecordTime(s Stream) (*Event, error) { return t.record(s, true) }

// Elapsed returns the time from one event to another, on the GPU's clock. Both
// must come from RecordTime, and be done.
func (d *Device) Elapsed(from, to *Event) (time.Duration, error) {
	var milliseconds float64
	err := <-d.runOffThread(func() (err error) {
		milliseconds, err = from.e.Elapsed(to.e)
		return driver.Failed("cuEventElapsedTime", err)
	})
	return time.Duration(milliseconds * float64(time.Millisecond)), err
}

// record implements Record and RecordTime.
func (t *Thread) record(s Stream, timed bool) (*Event, error) {
	e, err := t.d.event(timed)
	if err != nil {
		return nil, err
	}
	if err := driver.Failed("cuEventRecord", e.e.Record(s.s)); err != nil {
		e.Release()
		return nil, err
	}
	return e, nil
}

// event returns a released event, or else a new one.
func (d *Device) event(timed bool) (*Event, error) {
	d.idleMu.Lock()
	defer d.idleMu.Unlock()
	for i, e := range slices.Backward(d.idle) {
		if e.timed == timed {
			d.idle = slices.Delete(d.idle, i, i+1)
			return e, nil
		}
	}
	if timed {
		e, err := cu.MakeEvent(cu.BlockingSyncEvent)
		return &Event{e, d, true}, driver.Failed("cuEventCreate", err)
	}
	e, err := cu.MakeEvent(cu.DisableTiming | cu.BlockingSyncEvent)
	return &Event{e, d, false}, driver.Failed("cuEventCreate", err)
}

// Release returns the event to the Device for reuse. Queued work that waits for the event is not affected.
// Release may be called from any goroutine, including inside Do. It does nothing if e is nil.
func (e *Event) Release() {
	if e != nil {
		e.d.idleMu.Lock()
		defer e.d.idleMu.Unlock()
		e.d.idle = append(e.d.idle, e)
	}
}

// Join makes work that is queued on s later wait for an event. The host doesn't
// wait.
func (t *Thread) Join(s Stream, e *Event) error {
	return driver.Failed("cuStreamWaitEvent", s.s.Wait(e.e, 0))
}

// Done reports whether the work before an event has ended. If that has failed,
// it returns the GPU's error.
func (t *Thread) Done(e *Event) (bool, error) {
	err := driver.Failed("cuEventQuery", e.e.Query())
	if err, ok := err.(*Error); ok && err.Code == driver.NotReady {
		return false, nil
	}
	return err == nil, err
}

// Wait blocks until the work before an event has finished, or until ctx is done. If the
// work has failed, it returns the GPU's error. The event may be released after
// any return of Wait.
func (d *Device) Wait(ctx context.Context, e *Event) error {
	if ctx.Err() != nil { // succeed anyway if the work has already finished
		return d.Do(func(t *Thread) error {
			if done, err := t.Done(e); done || err != nil {
				return err
			}
			return context.Cause(ctx)
		})
	}
	end := d.runOffThread(func() error { return driver.Failed("cuEventSynchronize", e.e.Synchronize()) })
	select {
	case err := <-end:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-end: // prefer the result if both are ready
		return err
	default:
		return context.Cause(ctx)
	}
}

// runOffThread runs f on a separate OS thread with the GPU's context, and returns a channel for its error.
// Unlike with Do, f may block. It is also faster than Do, because it does not switch to one particular thread.
func (d *Device) runOffThread(f func() error) <-chan error {
	end := make(chan error, 1)
	// Close sets d.closed under the lock d.gate, and then waits for the goroutines in d.waits. Holding the lock here
	// ensures that it cannot miss the new one.
	d.gate.RLock()
	defer d.gate.RUnlock()
	if d.closed {
		end <- errClosed
		return end
	}
	d.waits.Go(func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		if err := cu.SetCurrentContext(d.context); err != nil {
			end <- driver.Failed("cuCtxSetCurrent", err)
			return
		}
		err := f()
		detachErr := cu.SetCurrentContext(cu.CUContext{}) // other goroutines will reuse this thread
		end <- cmp.Or(err, driver.Failed("cuCtxSetCurrent", detachErr))
	})
	return end
}

// Await runs queue in Do, waits for the event that it returns, as Wait does,
// and releases it.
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

// CopyIn copies src, which must be memory from AllocHost, to device memory. src
// must not change until an event recorded later is done.
func (t *Thread) CopyIn(s Stream, dst uintptr, src []byte) error {
	if len(src) == 0 {
		return nil
	}
	return driver.Failed("cuMemcpyHtoDAsync", cu.MemcpyHtoDAsync(cu.DevicePtr(dst), unsafe.Pointer(unsafe.SliceData(src)), int64(len(src)), s.s))
}

// CopyOut copies device memory to dst, which must be memory from AllocHost. The
// host must not touch dst until an event recorded later is done.
func (t *Thread) CopyOut(s Stream, dst []byte, src uintptr) error {
	if len(dst) == 0 {
		return nil
	}
	return driver.Failed("cuMemcpyDtoHAsync", cu.MemcpyDtoHAsync(unsafe.Pointer(unsafe.SliceData(dst)), cu.DevicePtr(src), int64(len(dst)), s.s))
}

// CopyOn copies n bytes within device memory.
func (t *Thread) CopyOn(s Stream, dst, src uintptr, n int) error {
	return driver.Failed("cuMemcpyDtoDAsync", cu.MemcpyDtoDAsync(cu.DevicePtr(dst), cu.DevicePtr(src), int64(n), s.s))
}

// Fill sets n bytes of device memory to value.
func (t *Thread) Fill(s Stream, dst uintptr, value byte, n int) error {
	if n == 0 {
		return nil
	}
	return driver.Failed("cuMemsetD8Async", cu.MemsetD8Async(cu.DevicePtr(dst), value, int64(n), s.s))
}

// drain waits for the Device's copy and compute streams, as part of Close.
func (t *Thread) drain() error {
	copyStreamErr := driver.Failed("cuStreamSynchronize", t.d.copies.s.Synchronize())
	computeStreamErr := driver.Failed("cuStreamSynchronize", t.d.compute.s.Synchronize())
	const closing = true
	reapErr := t.reapCopies(closing) // cleans up the finished copies, and returns their first error
	// Later errors only repeat the first.
	return cmp.Or(copyStreamErr, computeStreamErr, reapErr)
}

package cuda

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/pinned/cuda/internal/cu"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// This file shuts down a Device, in two phases. First, Close rejects new work and waits for the queued work. Second,
// the GPU is released once the caller has freed all its memory. That happens in Close, or else in the last call to
// Free.
//
// Driver calls run on the device thread, a dedicated OS thread that executes the functions sent to d.requests.
// d.closeMu is the lock that keeps other requests out, and d.pendingCopies has an entry for each copy that may still be
// running. driver.Failed adds the name of the driver call to an error, and returns nil for nil.

// Close waits for the work queued on the copy and compute streams, then destroys the streams, graphs and modules. It
// returns an error if any resources have not been freed. Memory that is still allocated stays valid, and the GPU is
// released once all of it is freed. Close may be called more than once.
func (d *Device) Close() error {
	d.closeMu.Lock()
	firstCall := !d.closed
	d.closed = true
	d.closeMu.Unlock()
	idle := make(chan struct{})
	go func() {
		d.blockingCalls.Wait() // for the blocking driver calls that run outside the device thread
		close(idle)
	}()
	if _, err := receive(d, idle); err != nil {
		return err
	}
	var err error
	if firstCall {
		err = d.doEvenIfClosed((*Thread).drain)
	}
	return errors.Join(err, d.finishClose())
}

// drain waits for all work on the device's copy and compute streams to finish and returns the first error.
func (t *Thread) drain() error {
	copyStreamErr := driver.Failed("cuStreamSynchronize", t.d.copies.s.Synchronize())
	computeStreamErr := driver.Failed("cuStreamSynchronize", t.d.compute.s.Synchronize())
	// Collect the results of the copies, because the caller might never wait for one that has failed.
	copyErr := t.retireAllCopies()
	// Return only the first error, because the driver repeats a failure in later calls.
	return cmp.Or(copyStreamErr, computeStreamErr, copyErr)
}

// freeResource calls free to release a resource. If the device was already
// closed and that was its last resource, it also releases the CUDA context.
func (d *Device) freeResource(free func(t *Thread) error) error {
	if err := d.doEvenIfClosed(free); err != nil {
		return err
	}
	d.closeMu.RLock()
	closed := d.closed
	d.closeMu.RUnlock()
	if closed {
		d.finishClose() // ignore its error: free has succeeded, even if other resources are still allocated
	}
	return nil
}

// finishClose frees the remaining streams, graphs and modules of a closed device. If no memory is still allocated, it
// also releases the CUDA context and stops the device's OS thread. The returned error lists any leaked resources.
func (d *Device) finishClose() error {
	err := d.doEvenIfClosed((*Thread).cleanUp)
	if threadHasStopped := err == errClosed; threadHasStopped { // an earlier call has already released the GPU
		return nil
	}
	if err := d.checkAbandoned(); err != nil {
		return err
	}
	var leakErr error
	if err != nil {
		leakErr = fmt.Errorf("cuda: resources were still in use when GPU %d was closed: %w", d.info.Ordinal, err)
	}
	return d.stopIfUnused(leakErr)
}

// cleanUp frees the device's unused staging buffers and any streams, graphs and modules that the user left open. The
// returned error lists the resources that the user leaked.
func (t *Thread) cleanUp() error {
	err := t.freeStagingBuffers()
	err = errors.Join(err, t.d.allocations.leakError())
	for s := range t.d.allocations.streams {
		t.CloseStream(s)
	}
	for g := range t.d.allocations.graphs {
		t.FreeGraph(g)
	}
	for m := range t.d.allocations.modules {
		t.Unload(m)
	}
	return err
}

// stopIfUnused releases the CUDA context and stops the device's OS thread, unless memory is still allocated or a
// goroutine is still waiting for a copy. It returns leakErr joined with any error from releasing the context.
func (d *Device) stopIfUnused(leakErr error) error {
	d.closeMu.Lock()
	defer d.closeMu.Unlock()

	// First, ask the device thread to release the GPU.
	releaseErr := make(chan error, 1)
	gpuReleased := false
	releaseIfUnused := func() {
		var err error
		// All copies have ended by now, but one stays in d.pendingCopies while a goroutine is still waiting on its
		// event.
		inUse := len(d.allocations.host) + len(d.allocations.device) + len(d.pendingCopies)
		if inUse == 0 {
			err = d.releaseContext()
			gpuReleased = err == nil
		}
		releaseErr <- err
	}
	select {
	case <-d.threadExited: // a concurrent call has already stopped the thread
		return leakErr
	case <-d.abandoned:
		return d.abandonErr
	case d.requests <- releaseIfUnused:
	}
	err, abandonErr := receive(d, releaseErr)
	if abandonErr != nil {
		return abandonErr
	}

	// Then stop the thread, unless it is still needed to free something.
	if gpuReleased {
		close(d.requests)
		<-d.threadExited
	}
	return errors.Join(leakErr, err)
}

// releaseContext destroys the device's events and streams, then releases its CUDA context. It can be retried after a
// failure.
func (d *Device) releaseContext() error {
	d.idleMu.Lock()
	defer d.idleMu.Unlock()
	for n := len(d.idleEvents); n > 0; n-- {
		e := d.idleEvents[n-1].e // copy the handle, because DestroyEvent clears its argument even on failure
		if err := cu.DestroyEvent(&e); err != nil {
			return driver.Failed("cuEventDestroy", err)
		}
		d.idleEvents = d.idleEvents[:n-1]
	}
	for len(d.ownStreams) > 0 {
		if err := d.ownStreams[0].destroy(); err != nil {
			return err
		}
		d.ownStreams = d.ownStreams[1:]
	}
	return driver.Failed("cuDevicePrimaryCtxRelease", d.gpu.ReleasePrimaryCtx())
}

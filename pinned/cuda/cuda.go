package cuda

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"

	"github.com/shardfeed/shardfeed/pinned/cuda/internal/cu"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// Error describes a failed driver call. If asynchronous GPU work fails, the error is returned
// by whichever driver call comes next.
type Error = driver.Error

// Code is an error code of the driver, a CUresult. An Error wraps it, for
// errors.Is.
type Code = driver.Code

// Codes that a program may want to handle.
const (
	OutOfMemory = driver.OutOfMemory
	NoDevice    = driver.NoDevice
	NoLibrary   = driver.NoLibrary // libcuda.so.1 is missing
)

// minDriverVersion is the oldest driver that can load PTX 7.8, identified by the version of CUDA
// that it supports: 1000·major + 10·minor.
const minDriverVersion = 11080

// Count returns the number of GPUs that this process can use, as
// CUDA_VISIBLE_DEVICES allows. If there is none, the error says why.
func Count() (int, error) {
	if err := driver.Ready(); err != nil {
		return 0, err
	}
	n, err := cu.NumDevices()
	if err == nil && n == 0 {
		return 0, driver.NoDeviceError()
	}
	return n, driver.Failed("cuDeviceGetCount", err) // Failed returns nil if err is nil
}

// Info describes a GPU.
type Info struct {
	Ordinal      int    // device index in this process, starting at 0
	Name         string // for example, "NVIDIA H200"
	UUID         string // GPU-6f1c…, the same in every process; each MIG instance has its own
	Memory       int    // bytes
	Major, Minor int    // compute capability
	Driver       int    // the version of CUDA that the driver supports, 12040 for 12.4
	PCI          string // 0000:3b:00.0; the MIG instances of a GPU share it
}

// Describe returns the Info of a GPU without opening it, so it uses none of the
// GPU's memory. It fails for the same reasons as [Open].
func Describe(ordinal int) (Info, error) {
	n, err := Count()
	if err != nil {
		return Info{}, err
	}
	if ordinal < 0 || ordinal >= n {
		return Info{}, fmt.Errorf("cuda: invalid GPU index %d: the number of visible GPUs is %d%s", ordinal, n, driver.Visible())
	}
	if v := cu.Version(); v < minDriverVersion {
		return Info{}, fmt.Errorf("cuda: the driver is too old: it supports CUDA %s, but CUDA %s is required; "+
			"install driver 520 or newer", version(v), version(minDriverVersion))
	}
	info, err := inspect(ordinal)
	if err != nil {
		return Info{}, fmt.Errorf("cuda: GPU %d: %w", ordinal, err)
	}
	return info, nil
}

// Device is an open GPU, with a stream for copies and one for compute. Its
// methods may be called from several goroutines.
//
// All work is queued from one dedicated OS thread. To make your own CUDA calls, pass a
// function to Do. The Device uses the GPU's primary context, as NCCL and cuBLAS
// do.
type Device struct {
	// A Device shuts down in two phases. After Close, it only accepts requests that clean up.
	// Once all memory is freed too, finishClose releases the GPU and stops the device thread.

	info     Info
	gpu      cu.Device
	requests chan func()   // functions for the device thread to run
	ended    chan struct{} // closed when the device thread has exited

	gate   sync.RWMutex // read-locked during each request, and write-locked to shut down
	closed bool

	// The following fields are only used on the device thread.
	context         cu.CUContext
	copies, compute Stream
	ownStreams      []Stream     // the copies and compute streams, until they are destroyed
	fences          []*fence     // one for each copy that may still be running, oldest first
	spare           [][]byte     // staging buffers that no copy uses
	allocations     allocations  // what the caller must free
	params          launchParams // scratch memory of Launch

	waits sync.WaitGroup // counts the goroutines that make blocking driver calls outside the device thread

	idleMu sync.Mutex
	idle   []*Event // released events, to be recorded again
}

// Open opens a GPU by its number, from 0 to Count-1. The caller closes it. Open
// fails if there is no driver or no such GPU, or if the driver is older than
// CUDA 11.8.
func Open(ordinal int) (*Device, error) {
	info, err := Describe(ordinal)
	if err != nil {
		return nil, err
	}
	d := &Device{info: info, requests: make(chan func()), ended: make(chan struct{}), allocations: newAllocations()}
	ready := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		err := d.open(ordinal)
		ready <- err
		if err == nil {
			d.serve()
		}
	}()
	if err := <-ready; err != nil {
		return nil, fmt.Errorf("cuda: GPU %d: %w", ordinal, err)
	}
	return d, nil
}

// open makes the GPU's primary context current on the calling thread, and creates the two streams.
func (d *Device) open(ordinal int) (err error) {
	if d.gpu, err = cu.GetDevice(ordinal); err != nil {
		return driver.Failed("cuDeviceGet", err)
	}
	if d.context, err = d.gpu.RetainPrimaryCtx(); err != nil {
		return driver.Failed("cuDevicePrimaryCtxRetain", err)
	}
	if err := cu.SetCurrentContext(d.context); err != nil {
		return errors.Join(driver.Failed("cuCtxSetCurrent", err), d.release())
	}
	for _, s := range []*Stream{&d.copies, &d.compute} {
		if *s, err = newStream(); err != nil {
			return errors.Join(err, d.release())
		}
		d.ownStreams = append(d.ownStreams, *s)
	}
	return nil
}

// inspect queries the driver for the properties of a GPU.
func inspect(ordinal int) (Info, error) {
	i := Info{Ordinal: ordinal, Driver: cu.Version()}
	gpu, err := cu.GetDevice(ordinal)
	if err != nil {
		return i, driver.Failed("cuDeviceGet", err)
	}
	name, err := gpu.Name()
	if err != nil {
		return i, driver.Failed("cuDeviceGetName", err)
	}
	id, err := driver.UUID(int(gpu))
	if err != nil {
		return i, err
	}
	if i.PCI, err = driver.PCI(int(gpu)); err != nil {
		return i, err
	}
	memory, err := gpu.TotalMem()
	if err != nil {
		return i, driver.Failed("cuDeviceTotalMem", err)
	}
	i.Name = name
	i.UUID = "GPU-" + id
	i.Memory = int(memory)
	i.Major, i.Minor, err = gpu.ComputeCapability()
	return i, driver.Failed("cuDeviceGetAttribute", err)
}

// Info returns a description of the GPU.
func (d *Device) Info() Info { return d.info }

// serve is the main loop of the device thread.
func (d *Device) serve() {
	for request := range d.requests {
		request()
	}
	close(d.ended)
}

var errClosed = errors.New("cuda: the device is closed")

// Do runs f on the Device's thread and returns its error. f may queue work and
// query results that are already available. It must not block, and must not
// call methods of the Device. If f panics, Do panics with the same value. After
// Close, Do fails.
func (d *Device) Do(f func(t *Thread) error) error { return d.do(onlyIfOpen, f) }

// The values for the allowClosed argument of do.
const (
	onlyIfOpen   = false
	evenIfClosed = true
)

// do implements Do. If allowClosed is true, it also works after Close, until the device thread exits.
func (d *Device) do(allowClosed bool, f func(t *Thread) error) error {
	d.gate.RLock()
	defer d.gate.RUnlock()
	select {
	case <-d.ended:
		return errClosed
	default:
	}
	if d.closed && !allowClosed {
		return errClosed
	}
	type result struct {
		err      error
		panicked any
	}
	outcome := make(chan result, 1)
	d.requests <- func() {
		r := result{panicked: errGoexit} // overwritten unless f calls runtime.Goexit
		defer func() {
			if p := recover(); p != nil {
				r.panicked = p
			}
			if r.panicked == errGoexit {
				d.replaceThread()
			}
			outcome <- r
		}()
		r.err = f(&Thread{d})
		r.panicked = nil
	}
	switch r := <-outcome; r.panicked {
	case nil:
		return r.err
	case errGoexit:
		runtime.Goexit() // propagate f's Goexit, for example from t.FailNow
		return nil
	default:
		panic(r.panicked)
	}
}

var errGoexit = errors.New("the function passed to Device.Do called runtime.Goexit")

// replaceThread starts a new device thread, because runtime.Goexit is terminating the current one.
func (d *Device) replaceThread() {
	go func() {
		runtime.LockOSThread()
		cu.SetCurrentContext(d.context) // if this fails, the next call of the driver fails, too
		d.serve()
	}()
}

// Sync waits until all copies and compute queued so far have finished, or until
// ctx is done. If the GPU's work has failed, it returns that error. After Close it
// does nothing.
func (d *Device) Sync(ctx context.Context) error {
	for _, s := range []Stream{d.copies, d.compute} {
		err := d.Await(ctx, func(t *Thread) (*Event, error) { return t.Record(s) })
		if err == errClosed {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Close waits for the copies and the compute queued so far, and destroys the
// streams and modules. It fails if the caller has not freed everything. Such
// memory stays valid, and the GPU is released when the last of it is freed.
// Close may be called again.
func (d *Device) Close() error {
	d.gate.Lock()
	first := !d.closed
	d.closed = true
	d.gate.Unlock()
	d.waits.Wait()
	var err error
	if first {
		err = d.do(evenIfClosed, (*Thread).drain) // waits for both streams
	}
	return errors.Join(err, d.finishClose())
}

// finishClose frees the remaining streams and modules of a closed Device. If no memory is in use, it also
// releases the GPU and stops the device thread. Its error lists the resources that the caller has not freed.
func (d *Device) finishClose() error {
	leakErr := d.do(evenIfClosed, func(t *Thread) error {
		err := t.freeSpare()
		err = errors.Join(err, d.allocations.err())
		for s := range d.allocations.streams {
			t.CloseStream(s)
		}
		for m := range d.allocations.modules {
			t.Unload(m)
		}
		return err
	})
	if leakErr == errClosed { // an earlier call has already stopped the device thread
		return nil
	}
	if leakErr != nil {
		leakErr = fmt.Errorf("cuda: resources were still in use when GPU %d was closed: %w", d.info.Ordinal, leakErr)
	}
	return d.stopIfUnused(leakErr)
}

// stopIfUnused releases the GPU and stops the device thread, unless memory or a copy's event is still in use.
// It returns leakErr, joined with any error from releasing the GPU.
func (d *Device) stopIfUnused(leakErr error) error {
	d.gate.Lock()
	defer d.gate.Unlock()
	releaseErr := make(chan error, 1)
	gpuReleased := false
	releaseIfUnused := func() {
		var err error
		// A fence only remains at this point if a goroutine is still waiting on its event.
		inUse := len(d.allocations.host) + len(d.allocations.memory) + len(d.fences)
		if inUse == 0 {
			err = d.release()
			gpuReleased = err == nil
		}
		releaseErr <- err
	}
	select {
	case <-d.ended: // a concurrent call has already stopped the thread
		return leakErr
	case d.requests <- releaseIfUnused:
	}
	err := <-releaseErr
	if gpuReleased {
		close(d.requests)
		<-d.ended
	}
	return errors.Join(leakErr, err)
}

// release destroys the Device's events and streams, and then releases the
// context. If it fails, it may be called again.
func (d *Device) release() error {
	d.idleMu.Lock()
	defer d.idleMu.Unlock()
	for n := len(d.idle); n > 0; n-- {
		e := d.idle[n-1].e // copy the handle, because DestroyEvent clears its argument even on failure
		if err := cu.DestroyEvent(&e); err != nil {
			return driver.Failed("cuEventDestroy", err)
		}
		d.idle = d.idle[:n-1]
	}
	for len(d.ownStreams) > 0 {
		if err := d.ownStreams[0].destroy(); err != nil {
			return err
		}
		d.ownStreams = d.ownStreams[1:]
	}
	return driver.Failed("cuDevicePrimaryCtxRelease", d.gpu.ReleasePrimaryCtx())
}

// version formats a CUDA version number: 12040 becomes "12.4".
func version(v int) string { return fmt.Sprintf("%d.%d", v/1000, v%1000/10) }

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

// Error is a failed call of the driver. If queued work fails, the next call
// returns its error, whichever call that is.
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

// oldest is the oldest driver that can load PTX 7.8, by the version of CUDA
// that it supports: 1000·major + 10·minor.
const oldest = 11080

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
	return n, driver.Failed("cuDeviceGetCount", err)
}

// Info describes a GPU.
type Info struct {
	Ordinal      int    // its number in this process, from 0
	Name         string // NVIDIA H200
	UUID         string // GPU-6f1c…, the same in every process; each MIG instance has its own
	Memory       int    // bytes
	Major, Minor int    // compute capability
	Driver       int    // the version of CUDA that the driver supports, 12040 for 12.4
	PCI          string // 0000:3b:00.0; the MIG instances of a GPU share it
}

// Describe returns the Info of a GPU without opening it, so it takes none of the
// GPU's memory. It fails for the same reasons as [Open].
func Describe(ordinal int) (Info, error) {
	n, err := Count()
	if err != nil {
		return Info{}, err
	}
	if ordinal < 0 || ordinal >= n {
		return Info{}, fmt.Errorf("cuda: invalid GPU index %d: the number of visible GPUs is %d%s", ordinal, n, driver.Visible())
	}
	if v := cu.Version(); v < oldest {
		return Info{}, fmt.Errorf("cuda: the driver is too old: it supports CUDA %s, but CUDA %s is required; install driver 520 or newer", version(v), version(oldest))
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
// All work is queued from one thread. To make calls of your own, pass a
// function to Do. The Device uses the GPU's primary context, as NCCL and cuBLAS
// do.
type Device struct {
	info  Info
	gpu   cu.Device
	turns chan func()   // what the thread is to run
	ended chan struct{} // closed when the thread has ended

	gate   sync.RWMutex // held for reading while the thread may be asked
	closed bool

	// Only the thread uses these.
	context         cu.CUContext
	copies, compute Stream
	own             []Stream     // copies and compute, until they are destroyed
	fences          []*fence     // of copies that may still run, oldest first
	spare           [][]byte     // staging buffers that no copy uses
	allocations     allocations  // what the caller must free
	params          launchParams // scratch memory of Launch

	waits sync.WaitGroup // goroutines of aside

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
	d := &Device{info: info, turns: make(chan func()), ended: make(chan struct{}), allocations: newAllocations()}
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

// open prepares the calling thread to be the Device's.
func (d *Device) open(ordinal int) (err error) {
	if d.gpu, err = cu.GetDevice(ordinal); err != nil {
		return driver.Failed("cuDeviceGet", err)
	}
	if d.context, err = d.gpu.RetainPrimaryCtx(); err != nil {
		return driver.Failed("cuDevicePrimaryCtxRetain", err)
	}
	err = driver.Failed("cuCtxSetCurrent", cu.SetCurrentContext(d.context))
	for _, s := range []*Stream{&d.copies, &d.compute} {
		if err == nil {
			if *s, err = newStream(); err == nil {
				d.own = append(d.own, *s)
			}
		}
	}
	if err != nil {
		return errors.Join(err, d.release())
	}
	return nil
}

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
	i.Name, i.UUID, i.Memory = name, "GPU-"+id, int(memory)
	i.Major, i.Minor, err = gpu.ComputeCapability()
	return i, driver.Failed("cuDeviceGetAttribute", err)
}

// Info returns a description of the GPU.
func (d *Device) Info() Info { return d.info }

// serve runs turns until the Device has ended.
func (d *Device) serve() {
	for turn := range d.turns {
		turn()
	}
	close(d.ended)
}

var errClosed = errors.New("cuda: the device is closed")

// Do runs f on the Device's thread and returns its error. f may queue work and
// ask for results that are there. It must not wait for anything, and must not
// call methods of the Device. If f panics, Do panics with the same value. After
// Close, Do fails.
func (d *Device) Do(f func(t *Thread) error) error { return d.do(false, f) }

// do is Do. If closed is true, it also works after Close.
func (d *Device) do(closed bool, f func(t *Thread) error) error {
	d.gate.RLock()
	defer d.gate.RUnlock()
	select {
	case <-d.ended:
		return errClosed
	default:
	}
	if d.closed && !closed {
		return errClosed
	}
	type result struct {
		err      error
		panicked any
	}
	end := make(chan result, 1)
	d.turns <- func() {
		r := result{panicked: errGoexit}
		defer func() {
			if p := recover(); p != nil {
				r.panicked = p
			}
			if r.panicked == errGoexit {
				d.replace()
			}
			end <- r
		}()
		r.err = f(&Thread{d})
		r.panicked = nil
	}
	switch r := <-end; r.panicked {
	case nil:
		return r.err
	case errGoexit:
		runtime.Goexit() // f has called it, as t.FailNow does
		return nil
	default:
		panic(r.panicked)
	}
}

var errGoexit = errors.New("the function passed to Device.Do called runtime.Goexit")

// replace starts a new thread for the Device. The old one ends.
func (d *Device) replace() {
	go func() {
		runtime.LockOSThread()
		cu.SetCurrentContext(d.context) // if this fails, the next call of the driver fails, too
		d.serve()
	}()
}

// Sync waits until all copies and compute queued so far have ended, or until
// ctx has. If the GPU's work has failed, it returns that error. After Close it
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

// Close waits for the copies and the compute queued so far, and ends the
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
		err = d.do(true, (*Thread).shut)
	}
	return errors.Join(err, d.leave())
}

// leave ends the thread of a closed Device if no memory is in use. It returns
// an error that lists what the caller has not freed.
func (d *Device) leave() error {
	lost := d.do(true, func(t *Thread) error {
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
	if lost == errClosed {
		return nil
	}
	if lost != nil {
		lost = fmt.Errorf("cuda: resources were still in use when GPU %d was closed: %w", d.info.Ordinal, lost)
	}
	d.gate.Lock()
	defer d.gate.Unlock()
	released, gone := make(chan error, 1), false
	select {
	case <-d.ended: // another call of leave was faster
		return lost
	case d.turns <- func() {
		var err error
		if len(d.allocations.host)+len(d.allocations.memory)+len(d.fences) == 0 { // a fence that someone waits for has an event
			err = d.release()
			gone = err == nil
		}
		released <- err
	}:
	}
	err := <-released
	if gone {
		close(d.turns)
		<-d.ended
	}
	return errors.Join(lost, err)
}

// release destroys the Device's events and streams, and then releases the
// context. If it fails, it may be called again.
func (d *Device) release() error {
	d.idleMu.Lock()
	defer d.idleMu.Unlock()
	for n := len(d.idle); n > 0; n-- {
		e := d.idle[n-1].e // a copy: cu clears what it is given, even if it fails
		if err := cu.DestroyEvent(&e); err != nil {
			return driver.Failed("cuEventDestroy", err)
		}
		d.idle = d.idle[:n-1]
	}
	for len(d.own) > 0 {
		if err := d.own[0].destroy(); err != nil {
			return err
		}
		d.own = d.own[1:]
	}
	return driver.Failed("cuDevicePrimaryCtxRelease", d.gpu.ReleasePrimaryCtx())
}

func version(v int) string { return fmt.Sprintf("%d.%d", v/1000, v%1000/10) }

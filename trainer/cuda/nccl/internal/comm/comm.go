// Package comm wraps the subset of the NCCL API that package nccl needs. It loads the library at run time, so
// building it requires no NCCL headers.
package comm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// Error describes a failed NCCL call.
type Error struct {
	Call string // the name of the function
	Code int    // an ncclResult_t
	Text string // NCCL's error message
}

// Error returns a message such as "nccl: ncclAllReduce: unhandled cuda error (1)".
func (e *Error) Error() string { return fmt.Sprintf("nccl: %s: %s (%d)", e.Call, e.Text, e.Code) }

// Comm is one rank's NCCL communicator. It is non-blocking, so Abort can be called at any time. Queue needs the GPU's
// CUDA context, so it must be called inside cuda.Device.Do.
type Comm struct {
	mu     sync.Mutex // serializes calls, because NCCL forbids aborting during another call
	handle uintptr    // the ncclComm_t; 0 after Abort or Close

	aborted   atomic.Bool // set before NCCL is told to abort
	abortOnce sync.Once
	abortErr  error // the result of the first Abort

	// handleOut is the output parameter in which NCCL stores the handle. NCCL may write to it until the communicator
	// is destroyed.
	handleOut *uintptr

	// controlDevice is the rank's GPU, opened a second time to get a separate thread with its CUDA context. On a
	// thread without a context, NCCL would open GPU 0. The main Device's thread is unsuitable, because it may be
	// blocked behind the very collective that Abort needs to cancel.
	controlDevice *cuda.Device
}

// call invokes the named NCCL function with handle as its only argument, on the thread owned by c.controlDevice.
func (c *Comm) call(name string, handle uintptr) error {
	return c.controlDevice.Do(func(*cuda.Thread) error { return invoke(name, handle) })
}

// closeControlDevice closes c.controlDevice. On failure it retries once, because the communicator has been destroyed
// and there will be no later chance to free the device's resources.
func (c *Comm) closeControlDevice() error {
	err := c.controlDevice.Close()
	if err != nil {
		_ = c.controlDevice.Close() // report the first error instead
	}
	return err
}

var errAborted = errors.New("nccl: the communicator was aborted")

// ID uniquely identifies an NCCL communicator. Rank 0 generates it and sends it to the other ranks.
type ID [128]byte

// NewID generates a unique communicator ID.
func NewID(dev *cuda.Device) (id ID, err error) {
	if _, err := Version(); err != nil {
		return id, err
	}
	err = dev.Do(func(*cuda.Thread) error { return invoke("ncclGetUniqueId", uintptr(unsafe.Pointer(&id))) })
	return id, err
}

// New joins the communicator identified by id. It blocks until all ranks have joined or ctx is done.
func New(ctx context.Context, dev *cuda.Device, worldSize, rank int, id ID) (*Comm, error) {
	if _, err := Version(); err != nil {
		return nil, err
	}
	controlDevice, err := cuda.Open(dev.Info().Ordinal)
	if err != nil {
		return nil, err
	}
	c := &Comm{controlDevice: controlDevice, handleOut: new(uintptr)}
	err = controlDevice.Do(func(*cuda.Thread) error {
		return check("ncclCommInitRankConfig", initRank(c.handleOut, worldSize, rank, id))
	})
	c.handle = *c.handleOut
	if c.handle == 0 {
		return nil, errors.Join(cmp.Or(err, errAborted), c.closeControlDevice())
	}
	if err == nil {
		err = c.WaitReady(ctx, "ncclCommInitRankConfig")
	}
	if err != nil {
		return nil, errors.Join(err, c.Abort(err))
	}
	return c, nil
}

// NCCL starts a collective in the background, usually within microseconds. We busy-poll for that, because an idle Go
// program rounds each sleep up to a millisecond, which is longer than a small model's training step.
const (
	// shortPollDuration is how long Started polls. No kernel can be launched during that time.
	shortPollDuration = 200 * time.Microsecond
	// longPollDuration is how long WaitReady polls before it starts sleeping. Abort may be delayed by this much.
	longPollDuration = 5 * time.Millisecond
)

// Started polls briefly and reports whether NCCL has placed the queued collective operations on their CUDA stream. If
// it has not, call WaitReady. To avoid a thread switch, call Started in the same cuda.Device.Do as Queue.
func (c *Comm) Started(callName string) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.handle == 0 {
		return false, errAborted
	}
	busy, err := c.poll(callName, shortPollDuration)
	return !busy && err == nil, err
}

// WaitReady waits until NCCL has finished processing the last call in the background. Only then is an all-reduce or
// broadcast guaranteed to be on its CUDA stream. callName is used in error messages.
func (c *Comm) WaitReady(ctx context.Context, callName string) error {
	for pollDuration := longPollDuration; ; pollDuration = 0 {
		ended := ctx.Err() != nil // checked before polling, so that a finished call never fails
		c.mu.Lock()
		busy, err := c.pollOnControlThread(callName, pollDuration)
		c.mu.Unlock()
		if !busy || err != nil {
			return err
		}
		if ended {
			return fmt.Errorf("nccl: %s: %w", callName, context.Cause(ctx))
		}
		time.Sleep(time.Millisecond)
	}
}

// Busy reports whether NCCL is still processing the last call, and returns any asynchronous error. callName is used
// in error messages. Busy does not wait for another call on c, which may be blocked behind a hung GPU.
func (c *Comm) Busy(callName string) (bool, error) {
	if !c.mu.TryLock() {
		return true, nil
	}
	defer c.mu.Unlock()
	return c.pollOnControlThread(callName, 0)
}

// HasReached reports whether the GPU is known to have reached e, or returns the GPU's error. Like Busy, it does not wait
// for other calls.
func (c *Comm) HasReached(e *cuda.Event) (done bool, err error) {
	if !c.mu.TryLock() {
		return false, nil
	}
	defer c.mu.Unlock()
	if c.handle == 0 {
		return false, nil
	}
	err = c.controlDevice.Do(func(t *cuda.Thread) (err error) {
		done, err = t.Done(e)
		return err
	})
	return done, err
}

// pollOnControlThread runs poll on the thread owned by c.controlDevice. The caller must hold c.mu.
func (c *Comm) pollOnControlThread(callName string, timeout time.Duration) (busy bool, err error) {
	if c.handle == 0 {
		return false, errAborted
	}
	err = c.controlDevice.Do(func(*cuda.Thread) (err error) {
		busy, err = c.poll(callName, timeout)
		return err
	})
	return busy, err
}

// poll spins until NCCL has finished processing the last call or timeout expires, and reports whether NCCL is still
// busy. The caller must hold c.mu and run on a thread that has the GPU's CUDA context.
func (c *Comm) poll(callName string, timeout time.Duration) (busy bool, err error) {
	var code int32
	begin := time.Now()
	for {
		err := invoke("ncclCommGetAsyncError", c.handle, uintptr(unsafe.Pointer(&code)))
		if err != nil || code != inProgress || time.Since(begin) >= timeout {
			return code == inProgress, cmp.Or(check(callName, code), err)
		}
		// Yield, because NCCL's thread may need this core. Don't do so at first: on a busy machine it costs a whole
		// time slice.
		if time.Since(begin) > shortPollDuration {
			nvidia.Process.Call("sched_yield")
		}
	}
}

// Queue calls f between ncclGroupStart and ncclGroupEnd, so that the collective operations it issues are queued
// together.
func (c *Comm) Queue(f func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.handle == 0 {
		return errAborted
	}
	if err := invoke("ncclGroupStart"); err != nil {
		return err
	}
	err := f()
	if end := invoke("ncclGroupEnd"); err == nil {
		err = end
	}
	return err
}

// AllReduce queues an operation that sums the n values at src across all ranks and stores the result at dst. It must
// be called from the function passed to Queue.
func (c *Comm) AllReduce(src, dst uintptr, n, dataType int, s cuda.Stream) error {
	return invoke("ncclAllReduce", src, dst, uintptr(n), uintptr(dataType), opSum, c.handle, s.Handle())
}

// Broadcast queues an in-place broadcast of the n float32 values at addr. It must be called from the function passed
// to Queue.
func (c *Comm) Broadcast(addr uintptr, n, root int, s cuda.Stream) error {
	return invoke("ncclBroadcast", addr, addr, uintptr(n), Float32, uintptr(root), c.handle, s.Handle())
}

// abortTimeout is how long Abort waits for NCCL.
const abortTimeout = 5 * time.Second

// Abort cancels all collective operations, including those already running on the GPU. Their results are invalid, but
// later work on the stream still runs. Abort may be called at any time, and more than once.
//
// NCCL's abort can wait for the GPU, and for the other ranks of the machine, which may be frozen. So Abort logs cause
// first, and leaks the communicator if NCCL does not return within abortTimeout.
func (c *Comm) Abort(cause error) error {
	c.abortOnce.Do(func() {
		slog.Warn(fmt.Sprintf("aborting NCCL: %v", cause))
		c.aborted.Store(true)
		timeoutErr := fmt.Errorf("NCCL did not return within %v (%w); another rank or a GPU may be hung",
			abortTimeout, context.DeadlineExceeded)
		ctx, cancel := context.WithTimeoutCause(context.Background(), abortTimeout, timeoutErr)
		defer cancel()
		c.abortErr = c.release(ctx, "ncclCommAbort")
	})
	return c.abortErr
}

// IsAborted reports whether Abort has been called.
func (c *Comm) IsAborted() bool { return c.aborted.Load() }

// Close waits for outstanding collective operations and then destroys the communicator. NCCL may wait for the other
// ranks of the machine to do the same. If ctx is done first, Close aborts or leaks the communicator, and returns an
// error that wraps ctx's cause.
func (c *Comm) Close(ctx context.Context) error {
	const finalize = "ncclCommFinalize"
	err := runUntilDone(ctx, finalize, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.handle == 0 {
			return errAborted
		}
		return c.call(finalize, c.handle)
	})
	if err == errAborted {
		return nil
	}
	if err == nil {
		err = c.WaitReady(ctx, finalize)
	}
	if err != nil {
		return errors.Join(err, c.Abort(err))
	}
	return c.release(ctx, "ncclCommDestroy")
}

// release frees the communicator by calling the named NCCL function, unless it is already freed. It waits for NCCL
// only until ctx is done.
func (c *Comm) release(ctx context.Context, name string) error {
	return runUntilDone(ctx, name, func() error {
		c.mu.Lock()
		handle := c.handle
		c.handle = 0
		c.mu.Unlock()
		if handle == 0 {
			return nil
		}
		return cmp.Or(c.call(name, handle), c.closeControlDevice())
	})
}

// runUntilDone runs f in a new goroutine, and returns its error. If ctx is done first, it leaves f running, because a
// call into NCCL cannot be interrupted. callName is used in error messages.
func runUntilDone(ctx context.Context, callName string, f func() error) error {
	result := make(chan error, 1)
	go func() { result <- f() }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return fmt.Errorf("nccl: %s: %w", callName, context.Cause(ctx))
	}
}

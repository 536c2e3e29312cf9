package pinned

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"
	"unsafe"
)

// Host simulates a [Device] on machines without a GPU. Device memory is
// ordinary memory, and the streams for copies and compute are two goroutines,
// which run until Close.
//
// A loop over a [Feeder] can use its batches directly, or in functions that Queue
// and Run execute on the compute stream. These functions are synchronized with copies only as far as
// [Device] guarantees, so go test -race reports any missing synchronization.
type Host struct {
	copies, compute *workQueue         // the streams; their push method returns false after Close
	lock            func([]byte) error // page-locks memory; replaced in tests

	mu          sync.Mutex
	closed      bool
	allocations map[*byte]allocation // allocated memory, by its first byte
	lockErr     error                // why memory couldn't be locked
	panicErr    error                // first panic of a function passed to Queue
}

// allocation is a piece of allocated memory.
type allocation struct {
	mem  []byte
	kind int // onHost or onDevice
}

const (
	onHost = iota
	onDevice
)

// NewHost returns a Host. The caller closes it.
func NewHost() *Host {
	return &Host{copies: newWorkQueue(), compute: newWorkQueue(), lock: lock, allocations: map[*byte]allocation{}}
}

// AllocHost allocates n bytes of host memory. If the system refuses to lock it,
// it is ordinary memory, and Locked returns the reason.
func (h *Host) AllocHost(n int) ([]byte, error) { return h.alloc(n, onHost) }

// FreeHost frees a slice from AllocHost. It must be the whole slice. It also
// works after Close.
func (h *Host) FreeHost(b []byte) error { return h.release("FreeHost", b, onHost) }

// Alloc allocates n bytes of device memory.
func (h *Host) Alloc(n int) (Mem, error) {
	b, err := h.alloc(n, onDevice)
	return Mem{Bytes: b, Len: len(b)}, err
}

// Free frees an entire allocation from Alloc. All copies and compute
// that use it must have ended. It also works after Close.
func (h *Host) Free(m Mem) error { return h.release("Free", m.Bytes, onDevice) }

// Locked returns nil if all memory from AllocHost is page-locked. Otherwise it
// returns the first error. After an error, AllocHost doesn't try to lock memory
// again.
func (h *Host) Locked() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lockErr
}

// alloc allocates and records n bytes of the given kind. It tries to page-lock host memory.
func (h *Host) alloc(n, kind int) ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return nil, errClosed
	}
	if n < 1 {
		return nil, fmt.Errorf("pinned: invalid allocation size %d: must be at least 1 byte", n)
	}
	b, err := allocate(n)
	if err != nil {
		return nil, fmt.Errorf("pinned: %w", err)
	}
	if kind == onHost && h.lockErr == nil {
		h.lockErr = h.lock(b)
	}
	h.allocations[unsafe.SliceData(b)] = allocation{b, kind}
	return b[:n:n], nil
}

// release frees an allocation of the given kind. method is the caller's name, for error messages.
func (h *Host) release(method string, b []byte, kind int) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	first := unsafe.SliceData(b)
	allocation, ok := h.allocations[first]
	if !ok || allocation.kind != kind {
		return fmt.Errorf("pinned: %s called on %d bytes that are already freed or were allocated elsewhere", method, len(b))
	}
	if len(b) != len(allocation.mem) {
		return fmt.Errorf("pinned: %s called on %d bytes of a %d-byte allocation; pass the entire allocation",
			method, len(b), len(allocation.mem))
	}
	delete(h.allocations, first)
	return free(allocation.mem)
}

// Copy starts to copy src to the start of dst. The caller must not change src
// until the copy has ended.
func (h *Host) Copy(dst Mem, src []byte) (Fence, error) {
	if len(src) > dst.Len {
		return nil, fmt.Errorf("pinned: cannot copy %d bytes to a device buffer of %d bytes", len(src), dst.Len)
	}
	if !h.allocated(dst) {
		return nil, fmt.Errorf("pinned: cannot copy %d bytes to memory that is not allocated on the device", len(src))
	}
	f := &hostFence{h, make(chan struct{})}
	if !h.copies.push(func() { copy(dst.Bytes, src); close(f.done) }) {
		return nil, errClosed
	}
	return f, nil
}

// allocated reports whether m is part of allocated device memory.
func (h *Host) allocated(m Mem) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if m.Len != len(m.Bytes) {
		return false
	}
	at := address(m.Bytes)
	for _, b := range h.allocations {
		start := address(b.mem)
		contains := at >= start && at+uintptr(m.Len) <= start+uintptr(len(b.mem))
		if b.kind == onDevice && contains {
			return true
		}
	}
	return false
}

// DelayCopies makes later copies wait for the compute queued so far. It returns
// at once.
func (h *Host) DelayCopies() error {
	computed := h.compute.mark() // closed once the compute queued so far has run
	if !h.copies.push(func() { <-computed }) {
		return errClosed
	}
	return nil
}

// Queue queues f on the compute stream and returns at once. Functions run one
// after the other. If f panics, Sync and Close return the first panic as an
// error, and later functions still run. Queue panics after Close.
//
// f must not call Run, Sync or Close, which would wait for f.
func (h *Host) Queue(f func()) {
	h.queue(f, func(p any) {
		if p != nil {
			h.mu.Lock()
			defer h.mu.Unlock()
			if h.panicErr == nil {
				h.panicErr = fmt.Errorf("pinned: a function on the compute stream panicked: %v\n%s", p, debug.Stack())
			}
		}
	})
}

// Run queues f as Queue does and waits until it has run. If f panics, Run
// panics with the same value.
func (h *Host) Run(f func()) {
	outcome := make(chan any, 1)
	h.queue(f, func(panicked any) { outcome <- panicked })
	panicked := <-outcome
	if panicked == errGoexit {
		runtime.Goexit() // f called Goexit, as t.FailNow does, so end the caller's goroutine too
	}
	if panicked != nil {
		panic(panicked)
	}
}

// queue queues f. After f, it calls ended with the value of f's panic, or nil.
// If f calls runtime.Goexit, the value is errGoexit.
func (h *Host) queue(f func(), ended func(panicked any)) {
	queued := h.compute.push(func() {
		returned := false
		defer func() {
			p := recover()
			if p == nil && !returned {
				p = errGoexit
			}
			ended(p)
		}()
		f()
		returned = true
	})
	if !queued {
		panic("pinned: Queue or Run called after Close")
	}
}

// Sync waits for all copies and compute queued so far. It fails if a function
// passed to Queue has ever panicked.
func (h *Host) Sync() error {
	copied, computed := h.copies.mark(), h.compute.mark()
	<-copied
	<-computed
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.panicErr
}

// Close waits for all copies and compute, and stops the streams. It fails if a
// function passed to Queue has panicked, or if memory is still allocated. That
// memory stays valid until it is freed. Close may be called twice.
func (h *Host) Close() error {
	h.mu.Lock()
	h.closed = true
	h.mu.Unlock()
	h.compute.end()
	h.copies.end()

	h.mu.Lock()
	defer h.mu.Unlock()
	var allocations, bytes [2]int
	for _, b := range h.allocations {
		allocations[b.kind]++
		bytes[b.kind] += len(b.mem)
	}
	var leak error
	if len(h.allocations) > 0 {
		leak = fmt.Errorf("pinned: memory is still allocated: %d allocations (%d bytes) on the host, "+
			"%d allocations (%d bytes) on the device; free them before closing the device",
			allocations[onHost], bytes[onHost], allocations[onDevice], bytes[onDevice])
	}
	return errors.Join(h.panicErr, leak)
}

// A hostFence is the Fence for one copy. done is closed when the copy has ended.
type hostFence struct {
	host *Host
	done chan struct{}
}

func (f *hostFence) Wait(ctx context.Context) error {
	select {
	case <-f.done:
		return nil
	case <-ctx.Done():
	}
	select {
	case <-f.done: // the copy ended, too
		return nil
	default:
		return context.Cause(ctx)
	}
}

func (f *hostFence) DelayCompute() error {
	if !f.host.compute.push(func() { <-f.done }) {
		return errClosed
	}
	return nil
}

var (
	errClosed = errors.New("pinned: the device is closed")
	errGoexit = errors.New("the queued function called runtime.Goexit")
)

func address(b []byte) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(b))) }

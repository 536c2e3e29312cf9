package cuda

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/cu"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// This file implements memory allocation and host-to-device copies. Driver calls run on the Device's
// dedicated thread, through Device.Do, or through do(evenIfClosed, ...) if they must also work after Close.
// driver.Failed adds the name of the driver call to an error, and returns nil for nil.

// allocations tracks the resources that have been allocated and not yet freed.
type allocations struct {
	host    map[*byte]int   // sizes of host memory, by its first byte
	memory  map[uintptr]int // sizes of device memory, by its address
	streams map[Stream]bool
	modules map[*Module]bool
}

func newAllocations() allocations {
	return allocations{map[*byte]int{}, map[uintptr]int{}, map[Stream]bool{}, map[*Module]bool{}}
}

// err returns an error that summarizes the remaining resources, or nil if there are none.
func (l allocations) err() error {
	if len(l.host)+len(l.memory)+len(l.streams)+len(l.modules) == 0 {
		return nil
	}
	return fmt.Errorf("leaked %d host allocations (%d bytes), %d device allocations (%d bytes), %d streams and %d modules",
		len(l.host), total(l.host), len(l.memory), total(l.memory), len(l.streams), len(l.modules))
}

func total[K comparable](sizes map[K]int) (n int) {
	for _, size := range sizes {
		n += size
	}
	return n
}

// AllocHost returns n bytes of page-locked host memory, which all GPUs of the
// process can read. The caller owns it until FreeHost.
func (d *Device) AllocHost(n int) (b []byte, err error) {
	if n < 1 {
		return nil, fmt.Errorf("cuda: invalid allocation size %d: must be at least 1 byte", n)
	}
	err = d.Do(func(t *Thread) (err error) {
		b, err = t.allocHost(n)
		return err
	})
	return b, err
}

// allocHost implements AllocHost on the device thread.
func (t *Thread) allocHost(n int) ([]byte, error) {
	var p unsafe.Pointer
	const portable = 1 // CU_MEMHOSTALLOC_PORTABLE
	if err := driver.Failed("cuMemHostAlloc", driver.Call("cuMemHostAlloc", uintptr(unsafe.Pointer(&p)), uintptr(n), portable)); err != nil {
		return nil, fmt.Errorf("cuda: failed to allocate %d bytes of page-locked host memory: %w", n, err)
	}
	t.d.allocations.host[(*byte)(p)] = n
	return unsafe.Slice((*byte)(p), n), nil
}

// FreeHost frees an entire slice returned by AllocHost. All copies that use it must have finished. It
// also works after Close.
func (d *Device) FreeHost(b []byte) error {
	return d.runFree(func(t *Thread) error {
		n, ok := t.d.allocations.host[unsafe.SliceData(b)]
		if !ok || len(b) == 0 {
			return fmt.Errorf("cuda: FreeHost called on %d bytes that are already freed or were not allocated by AllocHost", len(b))
		}
		if n != len(b) {
			return fmt.Errorf("cuda: FreeHost called on %d bytes of a %d-byte allocation; pass the entire allocation", len(b), n)
		}
		return t.freeHost(b)
	})
}

func (t *Thread) freeHost(b []byte) error {
	first := unsafe.SliceData(b)
	err := driver.Failed("cuMemFreeHost", cu.MemFreeHost(unsafe.Pointer(first)))
	if err == nil {
		delete(t.d.allocations.host, first)
	}
	return err
}

// Alloc returns n bytes of uninitialized GPU memory. The caller owns
// it until Free. If there is too little memory, the error wraps OutOfMemory and
// says how much is free.
func (d *Device) Alloc(n int) (m pinned.Mem, err error) {
	if n < 1 {
		return m, fmt.Errorf("cuda: invalid allocation size %d: must be at least 1 byte", n)
	}
	err = d.Do(func(t *Thread) error {
		at, err := cu.MemAlloc(int64(n))
		if err = driver.Failed("cuMemAlloc", err); errors.Is(err, OutOfMemory) {
			if free, all, infoErr := cu.MemInfo(); infoErr == nil {
				return fmt.Errorf("cuda: failed to allocate %d bytes on GPU %d (%d of %d bytes are free): %w; "+
					"use smaller batches or a smaller model", n, d.info.Ordinal, free, all, err)
			}
		}
		if err != nil {
			return fmt.Errorf("cuda: failed to allocate %d bytes on GPU %d: %w", n, d.info.Ordinal, err)
		}
		m = pinned.Mem{Addr: uintptr(at), Len: n}
		d.allocations.memory[m.Addr] = n
		return nil
	})
	return m, err
}

// Free frees an entire Mem returned by Alloc. All copies and kernels that use it must have finished. It
// also works after Close.
func (d *Device) Free(m pinned.Mem) error {
	return d.runFree(func(t *Thread) error {
		n, ok := d.allocations.memory[m.Addr]
		if !ok {
			return fmt.Errorf("cuda: Free called on %d bytes that are already freed or were not returned by Alloc on GPU %d",
				m.Len, d.info.Ordinal)
		}
		if n != m.Len {
			return fmt.Errorf("cuda: Free called on %d bytes of a %d-byte allocation; pass the entire allocation", m.Len, n)
		}
		err := driver.Failed("cuMemFree", cu.MemFree(cu.DevicePtr(m.Addr)))
		if err == nil {
			delete(d.allocations.memory, m.Addr)
		}
		return err
	})
}

// runFree runs f, which frees a resource, on the device thread. If the Device is closed and that was
// its last resource, it also releases the GPU.
func (d *Device) runFree(f func(t *Thread) error) error {
	if err := d.do(evenIfClosed, f); err != nil {
		return err
	}
	d.gate.RLock()
	closed := d.closed
	d.gate.RUnlock()
	if closed {
		d.finishClose() // its error only lists what is left to free
	}
	return nil
}

// Copy starts a copy of src to the beginning of dst; see pinned.Device. If src
// was not allocated by AllocHost, it is first copied to a page-locked staging buffer, which the Device
// keeps for later copies until Close.
func (d *Device) Copy(dst pinned.Mem, src []byte) (pinned.Fence, error) {
	if len(src) > dst.Len {
		return nil, fmt.Errorf("cuda: cannot copy %d bytes to a device buffer of %d bytes", len(src), dst.Len)
	}
	f := &fence{d: d}
	err := d.Do(func(t *Thread) error {
		if !d.allocations.isDeviceMemory(dst) {
			return fmt.Errorf("cuda: cannot copy %d bytes: the destination was not allocated by Alloc on GPU %d",
				len(src), d.info.Ordinal)
		}
		if err := t.reapCopies(notClosing); err != nil { // makes the staging buffers of finished copies reusable
			return err
		}
		if len(src) > 0 && !d.allocations.isPageLocked(src) {
			buffer, err := t.staging(len(src))
			if err != nil {
				return err
			}
			n := copy(buffer, src)
			src = buffer[:n]
			f.staging = buffer
		}
		err := t.CopyIn(d.copies, dst.Addr, src)
		if err == nil {
			f.end, err = t.Record(d.copies)
		}
		d.fences = append(d.fences, f) // even after an error, so that reapCopies recycles the staging buffer
		return err
	})
	return f, err
}

// isDeviceMemory reports whether m lies within memory from Alloc.
func (l allocations) isDeviceMemory(m pinned.Mem) bool {
	for at, n := range l.memory {
		if m.Addr >= at && m.Addr+uintptr(m.Len) <= at+uintptr(n) {
			return true
		}
	}
	return false
}

// isPageLocked reports whether b lies within memory from AllocHost.
func (l allocations) isPageLocked(b []byte) bool {
	at := uintptr(unsafe.Pointer(unsafe.SliceData(b)))
	for first, n := range l.host {
		if start := uintptr(unsafe.Pointer(first)); at >= start && at+uintptr(len(b)) <= start+uintptr(n) {
			return true
		}
	}
	return false
}

// DelayCopies makes copies started later wait for the compute queued so far.
func (d *Device) DelayCopies() error {
	return d.Do(func(t *Thread) error {
		computed, err := t.Record(d.compute)
		if err != nil {
			return err
		}
		defer computed.Release()
		return t.Join(d.copies, computed) // makes the copy stream wait for the event
	})
}

// A fence tracks the completion of one copy. All fields except d are only used on the device thread.
type fence struct {
	d       *Device
	end     *Event // recorded after the copy; nil once the copy is known to have finished
	err     error  // result of the copy, once end is nil
	staging []byte // the staging buffer that the copy reads, if any
	waiting int    // number of Wait calls that are using end
}

// Wait blocks until the copy has finished, and returns its error. It returns early if ctx is done.
func (f *fence) Wait(ctx context.Context) error {
	// If the copy is still running, register as a waiter, so that its event is not reused.
	var end *Event
	err := f.d.do(evenIfClosed, func(t *Thread) error {
		err := t.reapCopies(notClosing) // if this copy has finished, it may clear f.end and set f.err
		if finished := f.end == nil; finished || err != nil {
			return cmp.Or(f.err, err)
		}
		end = f.end
		f.waiting++
		return nil
	})
	if registered := end != nil; !registered {
		return err
	}

	// Block outside the device thread, and then unregister. That goes through runFree, because this
	// waiter may be the last thing that keeps a closed Device from releasing the GPU.
	waitErr := f.d.Wait(ctx, end)
	copyErr := f.d.runFree(func(t *Thread) error {
		f.waiting--
		if waitErr == errClosed { // Device.Wait is unavailable during Close, so wait here instead
			waitErr = driver.Failed("cuEventSynchronize", end.e.Synchronize())
		}
		err := t.reapCopies(notClosing)
		return cmp.Or(f.err, err)
	})
	return cmp.Or(waitErr, copyErr)
}

// DelayCompute makes compute queued later wait for the copy.
func (f *fence) DelayCompute() error {
	return f.d.Do(func(t *Thread) error {
		if f.end == nil {
			return f.err
		}
		return t.Join(f.d.compute, f.end)
	})
}

// notClosing is the argument to pass to reapCopies, except during Close.
const notClosing = false

// reapCopies removes finished copies from the list of fences, oldest first. It stores their results
// and recycles their events and staging buffers. It stops at the first copy that is still running.
//
// closing means that Close has already waited for all copies. reapCopies then returns the first copy error,
// because the caller might never call Wait to see it.
func (t *Thread) reapCopies(closing bool) (firstErr error) {
	for len(t.d.fences) > 0 {
		f := t.d.fences[0]
		if f.waiting > 0 {
			return firstErr // Wait calls reapCopies again when it is done
		}
		if f.end != nil {
			done, err := t.Done(f.end)
			running := !done && err == nil
			if running && !closing {
				return nil
			}
			f.err = err
			f.end.Release()
			f.end = nil
			if closing && firstErr == nil {
				firstErr = err
			}
		}
		t.d.fences = t.d.fences[1:]
		if f.staging != nil {
			t.d.spare = append(t.d.spare, f.staging)
		}
	}
	return firstErr
}

// staging returns at least n bytes of page-locked memory. It reuses the buffers of finished copies,
// because locking memory is slow and waits for the GPU.
func (t *Thread) staging(n int) ([]byte, error) {
	d := t.d
	fits := slices.IndexFunc(d.spare, func(b []byte) bool { return len(b) >= n })
	if fits >= 0 {
		b := d.spare[fits]
		d.spare = slices.Delete(d.spare, fits, fits+1)
		return b, nil
	}
	if err := t.freeSpare(); err != nil { // all spare buffers are too small
		return nil, err
	}
	return t.allocHost(n + n/4) // leave headroom, because batches vary in size
}

// freeSpare frees the staging buffers that no copy uses.
func (t *Thread) freeSpare() error {
	for len(t.d.spare) > 0 {
		if err := t.freeHost(t.d.spare[0]); err != nil {
			return err
		}
		t.d.spare = t.d.spare[1:]
	}
	return nil
}

// Pause keeps a stream busy for the duration d. It is for tests and
// measurements.
func (t *Thread) Pause(s Stream, d time.Duration) error {
	err := driver.Call("cuLaunchHostFunc", s.Handle(), nvidia.Process.Address("usleep"), uintptr(max(d, 0).Microseconds()))
	return driver.Failed("cuLaunchHostFunc", err)
}

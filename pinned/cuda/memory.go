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

// allocations is what the caller has allocated and not freed.
type allocations struct {
	host    map[*byte]int   // sizes of host memory, by its first byte
	memory  map[uintptr]int // sizes of device memory, by its address
	streams map[Stream]bool
	modules map[*Module]bool
}

func newAllocations() allocations {
	return allocations{map[*byte]int{}, map[uintptr]int{}, map[Stream]bool{}, map[*Module]bool{}}
}

// err returns an error that lists everything, or nil if there is nothing.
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

func (t *Thread) allocHost(n int) ([]byte, error) {
	var p unsafe.Pointer
	const portable = 1 // CU_MEMHOSTALLOC_PORTABLE
	if err := driver.Failed("cuMemHostAlloc", driver.Call("cuMemHostAlloc", uintptr(unsafe.Pointer(&p)), uintptr(n), portable)); err != nil {
		return nil, fmt.Errorf("cuda: failed to allocate %d bytes of page-locked host memory: %w", n, err)
	}
	t.d.allocations.host[(*byte)(p)] = n
	return unsafe.Slice((*byte)(p), n), nil
}

// FreeHost frees a slice from AllocHost, whole. No copy may use it any more. It
// also works after Close.
func (d *Device) FreeHost(b []byte) error {
	return d.giveBack(func(t *Thread) error {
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

// Alloc returns n bytes of the GPU's memory, with any content. The caller owns
// it until Free. If there is too little memory, the error wraps OutOfMemory and
// says how much is free.
func (d *Device) Alloc(n int) (m pinned.Mem, err error) {
	if n < 1 {
		return m, fmt.Errorf("cuda: invalid allocation size %d: must be at least 1 byte", n)
	}
	err = d.Do(func(t *Thread) error {
		at, err := cu.MemAlloc(int64(n))
		if err = driver.Failed("cuMemAlloc", err); errors.Is(err, OutOfMemory) {
			if free, all, asked := cu.MemInfo(); asked == nil {
				return fmt.Errorf("cuda: failed to allocate %d bytes on GPU %d (%d of %d bytes are free): %w; use smaller batches or a smaller model", n, d.info.Ordinal, free, all, err)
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

// Free frees a Mem from Alloc, whole. No copy or kernel may use it any more. It
// also works after Close.
func (d *Device) Free(m pinned.Mem) error {
	return d.giveBack(func(t *Thread) error {
		n, ok := d.allocations.memory[m.Addr]
		if !ok {
			return fmt.Errorf("cuda: Free called on %d bytes that are already freed or were not allocated on GPU %d", m.Len, d.info.Ordinal)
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

// giveBack runs f, which frees something. If the Device is closed and that was
// the last, it releases the GPU.
func (d *Device) giveBack(f func(t *Thread) error) error {
	if err := d.do(true, f); err != nil {
		return err
	}
	d.gate.RLock()
	closed := d.closed
	d.gate.RUnlock()
	if closed {
		d.leave() // its error only lists what is left to free
	}
	return nil
}

// Copy starts a copy of src to the beginning of dst; see pinned.Device. If src
// isn't memory from AllocHost, it is copied to such memory first, which the Device
// keeps for later copies until Close.
func (d *Device) Copy(dst pinned.Mem, src []byte) (pinned.Fence, error) {
	if len(src) > dst.Len {
		return nil, fmt.Errorf("cuda: cannot copy %d bytes to a device buffer of %d bytes", len(src), dst.Len)
	}
	f := &fence{d: d}
	err := d.Do(func(t *Thread) error {
		if !d.allocations.holds(dst) {
			return fmt.Errorf("cuda: cannot copy %d bytes: the destination was not allocated by Alloc on GPU %d", len(src), d.info.Ordinal)
		}
		if err := t.land(false); err != nil {
			return err
		}
		if len(src) > 0 && !d.allocations.locked(src) {
			own, err := t.staging(len(src))
			if err != nil {
				return err
			}
			src = own[:copy(own, src)]
			f.own = own
		}
		err := t.CopyIn(d.copies, dst.Addr, src)
		if err == nil {
			f.end, err = t.Record(d.copies)
		}
		d.fences = append(d.fences, f)
		return err
	})
	return f, err
}

// holds reports whether m lies in memory from Alloc.
func (l allocations) holds(m pinned.Mem) bool {
	for at, n := range l.memory {
		if m.Addr >= at && m.Addr+uintptr(m.Len) <= at+uintptr(n) {
			return true
		}
	}
	return false
}

// locked reports whether b lies in memory from AllocHost.
func (l allocations) locked(b []byte) bool {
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
		return t.Join(d.copies, computed)
	})
}

// fence is the end of a copy. Only the thread uses its fields, except d.
type fence struct {
	d       *Device
	end     *Event // nil when the copy has landed, with err
	err     error
	own     []byte // a staging buffer with a copy of the source
	waiting int    // calls of Wait that use end
}

// Wait waits until the copy has ended, and returns its error, or until ctx has.
func (f *fence) Wait(ctx context.Context) error {
	var end *Event
	err := f.d.do(true, func(t *Thread) error {
		if err := t.land(false); err != nil || f.end == nil {
			return cmp.Or(f.err, err)
		}
		end = f.end
		f.waiting++
		return nil
	})
	if end == nil {
		return err
	}
	waited := f.d.Wait(ctx, end)
	landed := f.d.giveBack(func(t *Thread) error {
		f.waiting--
		if waited == errClosed { // Close has begun, so all copies end
			waited = driver.Failed("cuEventSynchronize", end.e.Synchronize())
		}
		err := t.land(false)
		return cmp.Or(f.err, err)
	})
	return cmp.Or(waited, landed)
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

// land settles the fences of copies that have ended. If ended is true, all
// have, and land returns the first error, since nobody may ask the fences any
// more.
func (t *Thread) land(ended bool) (unheard error) {
	for len(t.d.fences) > 0 {
		f := t.d.fences[0]
		if f.waiting > 0 {
			return unheard // Wait calls land again
		}
		if f.end != nil {
			done, err := t.Done(f.end)
			if !done && err == nil && !ended {
				return nil
			}
			f.err = err
			f.end.Release()
			f.end = nil
			if ended && unheard == nil {
				unheard = err
			}
		}
		t.d.fences = t.d.fences[1:]
		if f.own != nil {
			t.d.spare = append(t.d.spare, f.own)
		}
	}
	return unheard
}

// staging returns at least n bytes of page-locked memory. It reuses the buffers of ended copies,
// because locking memory is slow and waits for the GPU.
func (t *Thread) staging(n int) ([]byte, error) {
	d := t.d
	fits := slices.IndexFunc(d.spare, func(b []byte) bool { return len(b) >= n })
	if fits >= 0 {
		b := d.spare[fits]
		d.spare = slices.Delete(d.spare, fits, fits+1)
		return b, nil
	}
	if err := t.freeSpare(); err != nil { // batches have grown
		return nil, err
	}
	return t.allocHost(n + n/4) // ragged batches differ in size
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

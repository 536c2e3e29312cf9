package cuda

import (
	"errors"
	"fmt"
	"unsafe"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/cu"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// This file allocates host and device memory. Driver calls run on the Device's dedicated thread, through Device.Do
// or freeResource. driver.Failed adds the name of the driver call to an error, and returns nil for nil.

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

// allocHost allocates n bytes of page-locked host memory and records the allocation for leak detection.
func (t *Thread) allocHost(n int) ([]byte, error) {
	var p unsafe.Pointer
	const portable = 1 // CU_MEMHOSTALLOC_PORTABLE
	err := driver.Call("cuMemHostAlloc", uintptr(unsafe.Pointer(&p)), uintptr(n), portable)
	if err = driver.Failed("cuMemHostAlloc", err); err != nil {
		return nil, fmt.Errorf("cuda: failed to allocate %d bytes of page-locked host memory: %w", n, err)
	}
	t.d.allocations.host[(*byte)(p)] = n
	return unsafe.Slice((*byte)(p), n), nil
}

// FreeHost frees an entire slice returned by AllocHost. All copies that use it must have finished. It
// also works after Close.
func (d *Device) FreeHost(b []byte) error {
	return d.freeResource(func(t *Thread) error {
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
		d.allocations.device[m.Addr] = n
		return nil
	})
	return m, err
}

// Free frees an entire Mem returned by Alloc. All copies and kernels that use it must have finished. It
// also works after Close.
func (d *Device) Free(m pinned.Mem) error {
	return d.freeResource(func(t *Thread) error {
		n, ok := d.allocations.device[m.Addr]
		if !ok {
			return fmt.Errorf("cuda: Free called on %d bytes that are already freed or were not returned by Alloc on GPU %d",
				m.Len, d.info.Ordinal)
		}
		if n != m.Len {
			return fmt.Errorf("cuda: Free called on %d bytes of a %d-byte allocation; pass the entire allocation", m.Len, n)
		}
		err := driver.Failed("cuMemFree", cu.MemFree(cu.DevicePtr(m.Addr)))
		if err == nil {
			delete(d.allocations.device, m.Addr)
		}
		return err
	})
}

// allocations tracks the CUDA resources that have been allocated but not yet freed.
type allocations struct {
	host    map[*byte]int   // size of each page-locked host allocation, keyed by start address
	device  map[uintptr]int // size of each GPU allocation, keyed by start address
	streams map[Stream]bool
	modules map[*Module]bool
	graphs  map[*Graph]bool
}

func newAllocations() allocations {
	return allocations{map[*byte]int{}, map[uintptr]int{}, map[Stream]bool{}, map[*Module]bool{}, map[*Graph]bool{}}
}

// isDeviceMemory reports whether m lies entirely within a live GPU allocation.
func (a allocations) isDeviceMemory(m pinned.Mem) bool {
	for at, n := range a.device {
		if m.Addr >= at && m.Addr+uintptr(m.Len) <= at+uintptr(n) {
			return true
		}
	}
	return false
}

// isPageLocked reports whether b lies entirely within a live allocation of page-locked host memory.
func (a allocations) isPageLocked(b []byte) bool {
	at := uintptr(unsafe.Pointer(unsafe.SliceData(b)))
	for first, n := range a.host {
		if start := uintptr(unsafe.Pointer(first)); at >= start && at+uintptr(len(b)) <= start+uintptr(n) {
			return true
		}
	}
	return false
}

// leakError returns an error that summarizes the remaining resources, or nil if there are none.
func (a allocations) leakError() error {
	if len(a.host)+len(a.device)+len(a.streams)+len(a.modules)+len(a.graphs) == 0 {
		return nil
	}
	return fmt.Errorf("leaked %d host allocations (%d bytes), %d device allocations (%d bytes), %d streams, %d graphs and %d modules",
		len(a.host), sumSizes(a.host), len(a.device), sumSizes(a.device), len(a.streams), len(a.graphs), len(a.modules))
}

func sumSizes[K comparable](sizes map[K]int) (n int) {
	for _, size := range sizes {
		n += size
	}
	return n
}

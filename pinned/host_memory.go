package pinned

import (
	"fmt"
	"unsafe"
)

// This file implements the memory of a [Host], the simulated device. Both its "host" and its "device" memory
// are ordinary memory. It tracks all allocations, to report the same mistakes as a real device.

// An allocation records a block of host or device memory that the simulated device has handed out.
type allocation struct {
	mem  []byte
	kind memoryKind
}

type memoryKind int

const (
	onHost   memoryKind = iota // from AllocHost
	onDevice                   // from Alloc
)

// AllocHost allocates n bytes of host memory. If the system refuses to lock it,
// it is ordinary memory, and Locked returns the reason.
func (h *Host) AllocHost(n int) ([]byte, error) { return h.alloc(n, onHost) }

// FreeHost frees b, which must be an entire slice returned by AllocHost. It may be called after Close.
func (h *Host) FreeHost(b []byte) error { return h.release("FreeHost", b, onHost) }

// Alloc allocates n bytes of device memory.
func (h *Host) Alloc(n int) (Mem, error) {
	b, err := h.alloc(n, onDevice)
	return Mem{Bytes: b, Len: len(b)}, err
}

// Free frees m, which must be an entire allocation returned by Alloc. All queued work that uses m must have finished.
// Free may be called after Close.
func (h *Host) Free(m Mem) error { return h.release("Free", m.Bytes, onDevice) }

// Locked returns nil if all memory from AllocHost is page-locked. Otherwise it
// returns the first error. After an error, AllocHost doesn't try to lock memory
// again.
func (h *Host) Locked() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lockErr
}

// alloc allocates n bytes of host or simulated device memory, depending on kind, and records the allocation. Host
// memory is page-locked if possible.
func (h *Host) alloc(n int, kind memoryKind) ([]byte, error) {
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
func (h *Host) release(method string, b []byte, kind memoryKind) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	first := unsafe.SliceData(b)
	allocation, ok := h.allocations[first]
	if !ok || allocation.kind != kind {
		return fmt.Errorf("pinned: Host.%s called on %d bytes that are already freed or were allocated elsewhere; "+
			"use Free for memory from Alloc, and FreeHost for memory from AllocHost", method, len(b))
	}
	if len(b) != len(allocation.mem) {
		return fmt.Errorf("pinned: Host.%s called on %d bytes of a %d-byte allocation; pass the entire allocation",
			method, len(b), len(allocation.mem))
	}
	delete(h.allocations, first)
	return free(allocation.mem)
}

// isDeviceMemory reports whether m is part of allocated device memory.
func (h *Host) isDeviceMemory(m Mem) bool {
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

// address returns the address of the first byte of b.
func address(b []byte) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(b))) }

// leakError returns an error if memory is still allocated. The caller holds h.mu.
func (h *Host) leakError() error {
	if len(h.allocations) == 0 {
		return nil
	}
	count, bytes := map[memoryKind]int{}, map[memoryKind]int{}
	for _, a := range h.allocations {
		count[a.kind]++
		bytes[a.kind] += len(a.mem)
	}
	return fmt.Errorf("pinned: memory is still allocated: %d allocations (%d bytes) on the host, "+
		"%d allocations (%d bytes) on the device; free them before closing the device",
		count[onHost], bytes[onHost], count[onDevice], bytes[onDevice])
}

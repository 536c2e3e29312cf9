//go:build !cuda

package cu

import (
	"strings"
	"unsafe"

	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// This file implements the subset of the gorgonia.org/cu API that package cuda uses, by calling the
// CUDA driver directly, without cgo.

// Handles to CUDA driver objects.
type (
	CUContext struct{ handle uintptr }
	Device    int32
	DevicePtr uintptr
	Event     struct{ handle uintptr }
	Function  struct{ handle uintptr }
	Module    struct{ handle uintptr }
	Stream    struct{ handle unsafe.Pointer }
)

// Flags for events and streams.
const (
	BlockingSyncEvent = 1 // CU_EVENT_BLOCKING_SYNC
	DisableTiming     = 2 // CU_EVENT_DISABLE_TIMING
	NonBlocking       = 1 // CU_STREAM_NON_BLOCKING
)

const (
	capabilityMajor = 75 // CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MAJOR
	capabilityMinor = 76 // CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MINOR
)

// Version returns the version of CUDA that the driver supports, or -1.
func Version() int {
	var version int32
	if driver.Call("cuDriverGetVersion", uintptr(unsafe.Pointer(&version))) != nil {
		return -1
	}
	return int(version)
}

// NumDevices returns the number of GPUs.
func NumDevices() (int, error) {
	var n int32
	err := driver.Call("cuDeviceGetCount", uintptr(unsafe.Pointer(&n)))
	return int(n), err
}

// GetDevice returns a GPU by its number.
func GetDevice(ordinal int) (d Device, err error) {
	err = driver.Call("cuDeviceGet", uintptr(unsafe.Pointer(&d)), uintptr(ordinal))
	return d, err
}

// Name returns the GPU's name.
func (d Device) Name() (string, error) {
	var text [256]byte
	err := driver.Call("cuDeviceGetName", uintptr(unsafe.Pointer(&text)), uintptr(len(text)), uintptr(d))
	name, _, _ := strings.Cut(string(text[:]), "\x00")
	return name, err
}

// TotalMem returns the size of the GPU's memory.
func (d Device) TotalMem() (size int64, err error) {
	err = driver.Call("cuDeviceTotalMem_v2", uintptr(unsafe.Pointer(&size)), uintptr(d))
	return size, err
}

// ComputeCapability returns the major and the minor version of the GPU.
func (d Device) ComputeCapability() (int, int, error) {
	var major, minor int32
	err := driver.Call("cuDeviceGetAttribute", uintptr(unsafe.Pointer(&major)), capabilityMajor, uintptr(d))
	if err == nil {
		err = driver.Call("cuDeviceGetAttribute", uintptr(unsafe.Pointer(&minor)), capabilityMinor, uintptr(d))
	}
	return int(major), int(minor), err
}

// RetainPrimaryCtx returns the context that all users of the GPU in this process share.
func (d Device) RetainPrimaryCtx() (c CUContext, err error) {
	err = driver.Call("cuDevicePrimaryCtxRetain", uintptr(unsafe.Pointer(&c)), uintptr(d))
	return c, err
}

// ReleasePrimaryCtx releases a reference to the GPU's primary context that was acquired by RetainPrimaryCtx.
func (d Device) ReleasePrimaryCtx() error {
	return driver.Call("cuDevicePrimaryCtxRelease_v2", uintptr(d))
}

// SetCurrentContext sets the context of the calling thread.
func SetCurrentContext(c CUContext) error { return driver.Call("cuCtxSetCurrent", c.handle) }

// MakeStream creates a stream.
func MakeStream(flags uintptr) (s Stream, err error) {
	err = driver.Call("cuStreamCreate", uintptr(unsafe.Pointer(&s)), flags)
	return s, err
}

// C returns the underlying CUstream handle.
func (s Stream) C() unsafe.Pointer { return s.handle }

// Destroy destroys the stream. Its resources are freed once the queued work has finished.
func (s Stream) Destroy() error { return driver.Call("cuStreamDestroy_v2", uintptr(s.handle)) }

// Synchronize blocks until all work queued on the stream has finished.
func (s Stream) Synchronize() error { return driver.Call("cuStreamSynchronize", uintptr(s.handle)) }

// Wait makes all future work on the stream wait for event e.
func (s Stream) Wait(e Event, flags uintptr) error {
	return driver.Call("cuStreamWaitEvent", uintptr(s.handle), e.handle, flags)
}

// MakeEvent creates an event.
func MakeEvent(flags uintptr) (e Event, err error) {
	err = driver.Call("cuEventCreate", uintptr(unsafe.Pointer(&e)), flags)
	return e, err
}

// DestroyEvent frees an event.
func DestroyEvent(e *Event) error { return driver.Call("cuEventDestroy_v2", e.handle) }

// Record records the event after the work that is currently queued on s.
func (e Event) Record(s Stream) error {
	return driver.Call("cuEventRecord", e.handle, uintptr(s.handle))
}

// Query polls the event without blocking. It returns driver.NotReady if the work that precedes the event is still
// running.
func (e Event) Query() error { return driver.Call("cuEventQuery", e.handle) }

// Synchronize blocks until the work that precedes the event has finished.
func (e Event) Synchronize() error { return driver.Call("cuEventSynchronize", e.handle) }

// Elapsed returns the milliseconds from e to end, on the GPU's clock.
func (e Event) Elapsed(end Event) (float64, error) {
	var milliseconds float32
	err := driver.Call("cuEventElapsedTime", uintptr(unsafe.Pointer(&milliseconds)), e.handle, end.handle)
	return float64(milliseconds), err
}

// MemAlloc allocates device memory.
func MemAlloc(size int64) (p DevicePtr, err error) {
	err = driver.Call("cuMemAlloc_v2", uintptr(unsafe.Pointer(&p)), uintptr(size))
	return p, err
}

// MemFree frees device memory.
func MemFree(p DevicePtr) error { return driver.Call("cuMemFree_v2", uintptr(p)) }

// MemFreeHost frees page-locked memory.
func MemFreeHost(p unsafe.Pointer) error { return driver.Call("cuMemFreeHost", uintptr(p)) }

// MemInfo returns the free and the total bytes of device memory.
func MemInfo() (free, total int64, err error) {
	err = driver.Call("cuMemGetInfo_v2", uintptr(unsafe.Pointer(&free)), uintptr(unsafe.Pointer(&total)))
	return free, total, err
}

// MemcpyHtoDAsync queues a copy to the GPU.
func MemcpyHtoDAsync(dst DevicePtr, src unsafe.Pointer, size int64, s Stream) error {
	return driver.Call("cuMemcpyHtoDAsync_v2", uintptr(dst), uintptr(src), uintptr(size), uintptr(s.handle))
}

// MemcpyDtoHAsync queues a copy from the GPU.
func MemcpyDtoHAsync(dst unsafe.Pointer, src DevicePtr, size int64, s Stream) error {
	return driver.Call("cuMemcpyDtoHAsync_v2", uintptr(dst), uintptr(src), uintptr(size), uintptr(s.handle))
}

// MemcpyDtoDAsync queues a copy within the GPU.
func MemcpyDtoDAsync(dst, src DevicePtr, size int64, s Stream) error {
	return driver.Call("cuMemcpyDtoDAsync_v2", uintptr(dst), uintptr(src), uintptr(size), uintptr(s.handle))
}

// MemsetD8Async queues an operation that sets size bytes at dst to value.
func MemsetD8Async(dst DevicePtr, value byte, size int64, s Stream) error {
	return driver.Call("cuMemsetD8Async", uintptr(dst), uintptr(value), uintptr(size), uintptr(s.handle))
}

// LoadData compiles PTX.
func LoadData(ptx string) (m Module, err error) {
	text := append([]byte(ptx), 0)
	err = driver.Call("cuModuleLoadData", uintptr(unsafe.Pointer(&m)), uintptr(unsafe.Pointer(&text[0])))
	return m, err
}

// Unload frees the module.
func (m Module) Unload() error { return driver.Call("cuModuleUnload", m.handle) }

// Function looks up a kernel in the module by name.
func (m Module) Function(name string) (f Function, err error) {
	text := append([]byte(name), 0)
	err = driver.Call("cuModuleGetFunction", uintptr(unsafe.Pointer(&f)), m.handle, uintptr(unsafe.Pointer(&text[0])))
	return f, err
}

// Launch queues the kernel. params point to its arguments, which the driver copies during the call.
func (f Function) Launch(gridX, gridY, gridZ, blockX, blockY, blockZ, sharedBytes int, s Stream, params []unsafe.Pointer) error {
	return driver.Call("cuLaunchKernel", f.handle,
		uintptr(gridX), uintptr(gridY), uintptr(gridZ), uintptr(blockX), uintptr(blockY), uintptr(blockZ),
		uintptr(sharedBytes), uintptr(s.handle), uintptr(unsafe.Pointer(unsafe.SliceData(params))), 0)
}

// Package pinned copies batches to a device while the program uses earlier
// ones, as pin_memory=True and .to(device, non_blocking=True) do in PyTorch. A
// program needs [NewPool] for its batches' memory, [NewFeeder] around its loader,
// and a [Device]: a GPU from package pinned/cuda, or [NewHost] without one.
//
// A device can only copy asynchronously from page-locked (pinned) host memory. A [Pool] reuses
// such buffers, called slabs, because locking memory is slow. A [Feeder] copies the batches of
// a loader to device memory, on a separate stream.
//
// Copies and compute run concurrently, so the Feeder synchronizes them in two
// places:
//
//	copy before use     Fence.DelayCompute delays compute until its batch is copied
//	use before refill   Device.DelayCopies delays copies until memory is no longer used
//
// On a GPU, the Feeder yields a batch without waiting for its copy to end. On a
// device whose memory the CPU can read, it waits first, because the training
// loop may then use the batch directly, outside the compute stream.
//
// [Host] simulates a device on machines without a GPU. Its streams are
// goroutines, so go test -race reports missing synchronization as a data race.
package pinned

import (
	"context"
	"errors"
	"fmt"
)

// ErrDeviceClosed is wrapped by the errors that a [Device] returns after Close.
var ErrDeviceClosed = errors.New("the device is closed")

// Device is a device with its own memory, and with one stream for copies and
// one for compute, which run at the same time. Its methods may be called from
// several goroutines.
type Device interface {
	// AllocHost allocates n bytes of page-locked host memory, aligned to 64
	// bytes. The caller frees it with FreeHost. If it fails with an error other
	// than ErrDeviceClosed, a Pool uses ordinary memory instead.
	AllocHost(n int) ([]byte, error)
	// FreeHost frees a slice from AllocHost. It must be the whole slice.
	FreeHost([]byte) error
	// Alloc allocates n bytes of device memory, aligned to 64 bytes. The caller
	// frees it with Free.
	Alloc(n int) (Mem, error)
	// Free frees an entire allocation from Alloc. All copies and compute
	// that use it must have ended.
	Free(Mem) error
	// Copy starts to copy src to the start of dst. The caller must not change
	// src until the copy has ended. src need not be page-locked.
	Copy(dst Mem, src []byte) (Fence, error)
	// DelayCopies makes later copies wait for the compute queued so far. It
	// returns at once.
	DelayCopies() error
	// Close waits for both streams and closes the device. It fails if memory is
	// still allocated. It may be called twice.
	Close() error
}

// Fence marks the end of a copy.
type Fence interface {
	// Wait blocks until the copy has ended and returns its error. It returns
	// early if ctx is cancelled.
	Wait(ctx context.Context) error
	// DelayCompute makes compute that is queued later wait for the copy. It
	// returns at once.
	DelayCompute() error
}

// Mem is a range of device memory.
type Mem struct {
	// Addr is the address on the device, or 0 on a Host.
	Addr uintptr
	// Bytes is the memory itself if the host can access it, as on a Host, and
	// nil otherwise. Only access it from the compute stream or after Fence.Wait. A batch from
	// a Feeder can be accessed immediately.
	Bytes []byte
	// Len is the number of bytes.
	Len int
}

// Slice returns bytes i to j-1 of m.
func (m Mem) Slice(i, j int) Mem {
	if i < 0 || j < i || j > m.Len {
		panic(fmt.Sprintf("pinned: slice bounds [%d:%d] are out of range for %d bytes of device memory", i, j, m.Len))
	}
	s := Mem{Len: j - i}
	if m.Addr != 0 {
		s.Addr = m.Addr + uintptr(i)
	}
	if m.Bytes != nil {
		s.Bytes = m.Bytes[i:j:j]
	}
	return s
}

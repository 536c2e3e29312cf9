package devicetest

import (
	"context"

	"github.com/shardfeed/shardfeed/pinned"
)

// A faultyDevice wraps a Device and deliberately ignores all calls to one synchronization method. It is used to verify
// that the test suite detects missing synchronization.
type faultyDevice struct {
	Device
	ignoredMethod string // "DelayCopies", "DelayCompute" or "Wait"
}

// Free waits for all queued work and then frees m. The wait is needed because this device skips synchronization calls,
// so m may still be in use.
func (f faultyDevice) Free(m pinned.Mem) error {
	if err := f.Sync(); err != nil {
		return err
	}
	return f.Device.Free(m)
}

func (f faultyDevice) DelayCopies() error {
	if f.ignoredMethod == "DelayCopies" {
		return nil
	}
	return f.Device.DelayCopies()
}

func (f faultyDevice) Copy(dst pinned.Mem, src []byte) (pinned.Fence, error) {
	fence, err := f.Device.Copy(dst, src)
	return &faultyFence{Fence: fence, ignoredMethod: f.ignoredMethod, hostReadable: dst.Bytes != nil}, err
}

// A faultyFence wraps a Fence and deliberately skips one synchronization method, to simulate a broken device.
type faultyFence struct {
	pinned.Fence
	ignoredMethod string // name of the method that does nothing
	hostReadable  bool   // whether the CPU can read the copy's destination
	skipWait      bool   // whether the next Wait returns immediately
}

func (f *faultyFence) DelayCompute() error {
	if f.ignoredMethod == "DelayCompute" {
		// If the host can read the memory, the Feeder also calls Wait before the loop body. That would
		// make up for the ignored call and hide the fault, so skip that Wait too.
		f.skipWait = f.hostReadable
		return nil
	}
	return f.Fence.DelayCompute()
}

func (f *faultyFence) Wait(ctx context.Context) error {
	if f.ignoredMethod == "Wait" || f.skipWait {
		f.skipWait = false
		return nil
	}
	return f.Fence.Wait(ctx)
}

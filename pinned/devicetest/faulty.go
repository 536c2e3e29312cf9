package devicetest

import (
	"context"

	"github.com/shardfeed/shardfeed/pinned"
)

// faultyDevice is a deliberately broken device, with which SelfTest checks that the tests notice missing synchronization.
// It ignores all calls of one method.
type faultyDevice struct {
	Device
	ignoredMethod string // "DelayCopies", "DelayCompute" or "Wait"
}

// Free synchronizes first, because the ignored call may have left work running that uses m.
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

// faultyFence is the fence of a faulty device.
type faultyFence struct {
	pinned.Fence
	ignoredMethod string
	hostReadable  bool // the host can read the destination
	skipWait      bool // the next Wait returns at once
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

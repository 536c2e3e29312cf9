package devicetest

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/pinned"
)

// A fixture is the state of one test: an open device, and the memory that the test has allocated on it.
// Its helper methods call the device, and stop the test if that fails.
type fixture struct {
	*testing.T
	Device
	mu            sync.Mutex
	deviceBuffers []pinned.Mem
	hostBuffers   [][]byte
}

// check stops the test if err is not nil.
func (fx *fixture) check(operation string, err error) {
	fx.Helper()
	if err != nil {
		fx.Fatalf("%s: %v", operation, err)
	}
}

// tearDown frees the memory and closes the device.
func (fx *fixture) tearDown() {
	if err := fx.Sync(); err != nil {
		fx.Errorf("Sync: %v", err)
	}
	for _, m := range fx.deviceBuffers {
		if err := fx.Free(m); err != nil {
			fx.Errorf("Free: %v", err)
		}
	}
	for _, b := range fx.hostBuffers {
		if err := fx.FreeHost(b); err != nil {
			fx.Errorf("FreeHost: %v", err)
		}
	}
	if err := fx.Close(); err != nil {
		fx.Errorf("Close: %v", err)
	}
}

// alloc allocates device memory until the end of the test.
func (fx *fixture) alloc(n int) pinned.Mem {
	fx.Helper()
	m, err := fx.Alloc(n)
	fx.check("Alloc", err)
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.deviceBuffers = append(fx.deviceBuffers, m)
	return m
}

// hostBuffer allocates host memory until the end of the test and fills it with a
// pattern.
func (fx *fixture) hostBuffer(n int, seed int) []byte {
	fx.Helper()
	b, err := fx.AllocHost(n)
	fx.check("AllocHost", err)
	copy(b, pattern(n, seed))
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.hostBuffers = append(fx.hostBuffers, b)
	return b
}

// startCopy starts a copy without waiting for it.
func (fx *fixture) startCopy(dst pinned.Mem, src []byte) pinned.Fence {
	fx.Helper()
	f, err := fx.Copy(dst, src)
	fx.check("Copy", err)
	return f
}

// write copies and waits.
func (fx *fixture) write(dst pinned.Mem, src []byte) {
	fx.Helper()
	fx.check("Wait", fx.startCopy(dst, src).Wait(context.Background()))
}

// compute queues work that waits for the duration busy, and then copies src to dst.
func (fx *fixture) compute(dst, src pinned.Mem, delay time.Duration) {
	fx.Helper()
	fx.check("Compute", fx.Compute(dst, src, delay))
}

// expectContents fails the test unless m contains want after all queued work has run.
func (fx *fixture) expectContents(description string, m pinned.Mem, want []byte) {
	fx.Helper()
	got, err := fx.Read(m)
	fx.check("Read", err)
	if !bytes.Equal(got, want) {
		fx.Errorf("%s: data mismatch at byte %d of %d", description, firstDifference(got, want), len(got))
	}
}

// expectError fails the test if err is nil.
func (fx *fixture) expectError(operation string, err error) {
	fx.Helper()
	if err == nil {
		fx.Errorf("%s: expected an error, but got nil", operation)
	}
}

// expectRunning fails the test if a copy has already finished.
func (fx *fixture) expectRunning(operation string, f pinned.Fence) {
	fx.Helper()
	// With a cancelled context, Wait returns at once: nil if the copy has finished, and an error otherwise.
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := f.Wait(ctx); !errors.Is(err, context.Canceled) {
		fx.Errorf("%s must not block, but the copy had already finished when it returned (Wait returned %v)", operation, err)
	}
}

// pattern returns n bytes of test data that depend on seed.
func pattern(n, seed int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i*(2*seed+1) + i>>8 + seed)
	}
	return b
}

func firstDifference(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	return min(len(a), len(b))
}

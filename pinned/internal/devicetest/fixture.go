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

// A fixture holds the device under test and the memory that one test has allocated on it. Its helper methods fail the
// test if a device call returns an error.
type fixture struct {
	*testing.T
	Device
	mu            sync.Mutex
	deviceBuffers []pinned.Mem
	hostBuffers   [][]byte
}

// check fails the test immediately if err is not nil, naming operation in the message.
func (fx *fixture) check(operation string, err error) {
	fx.Helper()
	if err != nil {
		fx.Fatalf("%s: %v", operation, err)
	}
}

// tearDown waits for queued work, frees the memory that the test allocated, and closes the device.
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

// alloc allocates n bytes of device memory, which are freed when the test ends.
func (fx *fixture) alloc(n int) pinned.Mem {
	fx.Helper()
	m, err := fx.Alloc(n)
	fx.check("Alloc", err)
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.deviceBuffers = append(fx.deviceBuffers, m)
	return m
}

// hostBuffer returns n bytes of page-locked host memory filled with test data derived from seed. The memory is freed
// when the test ends.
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

// startCopy starts an asynchronous copy from src to the device memory dst and returns a fence that signals its
// completion.
func (fx *fixture) startCopy(dst pinned.Mem, src []byte) pinned.Fence {
	fx.Helper()
	f, err := fx.Copy(dst, src)
	fx.check("Copy", err)
	return f
}

// write copies src to the device memory dst and waits for the copy to finish.
func (fx *fixture) write(dst pinned.Mem, src []byte) {
	fx.Helper()
	fx.check("Wait", fx.startCopy(dst, src).Wait(context.Background()))
}

// compute queues a simulated kernel on the compute stream that sleeps for delay and then copies src to dst.
func (fx *fixture) compute(dst, src pinned.Mem, delay time.Duration) {
	fx.Helper()
	fx.check("Compute", fx.Compute(dst, src, delay))
}

// expectContents waits for all queued work, then fails the test unless the device memory m equals want. description is
// included in the failure message.
func (fx *fixture) expectContents(description string, m pinned.Mem, want []byte) {
	fx.Helper()
	got, err := fx.Read(m)
	fx.check("Read", err)
	if !bytes.Equal(got, want) {
		fx.Errorf("%s: data mismatch at byte %d of %d", description, firstDifference(got, want), len(got))
	}
}

// expectError fails the test if err, the result of the named operation, is nil.
func (fx *fixture) expectError(operation string, err error) {
	fx.Helper()
	if err == nil {
		fx.Errorf("%s: expected an error, but got nil", operation)
	}
}

// expectRunning checks that the named operation did not block: it fails the test if the copy tracked by f has already
// finished.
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

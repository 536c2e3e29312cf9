package cuda_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/pinned/internal/devicetest"
)

// openGPUOrSkip opens GPU 0, or skips the test if it is unavailable.
func openGPUOrSkip(t testing.TB) *cuda.Device {
	t.Helper()
	d, err := cuda.Open(0)
	if err != nil {
		t.Skip(err)
	}
	return d
}

func TestDeviceConformance(t *testing.T) {
	devicetest.Suite{New: func(t *testing.T) devicetest.Device { return gpuHarness{openGPUOrSkip(t)} }}.Run(t)
}

// gpuHarness adapts a cuda.Device to devicetest.Device. It simulates compute work with copies and pauses, so it needs
// no kernels.
type gpuHarness struct{ *cuda.Device }

func (h gpuHarness) Compute(dst, src pinned.Mem, busy time.Duration) error {
	return h.Do(func(t *cuda.Thread) error {
		return errors.Join(t.Pause(t.Compute(), busy), t.CopyOn(t.Compute(), dst.Addr, src.Addr, dst.Len))
	})
}

func (h gpuHarness) Stall(busy time.Duration) error {
	return h.Do(func(t *cuda.Thread) error { return t.Pause(t.Copies(), busy) })
}

func (h gpuHarness) Sync() error { return h.Device.Sync(context.Background()) }

func (h gpuHarness) Read(m pinned.Mem) ([]byte, error) {
	if err := h.Sync(); err != nil {
		return nil, err
	}
	b, err := h.AllocHost(m.Len)
	if err != nil {
		return nil, err
	}
	err = h.Do(func(t *cuda.Thread) error { return t.CopyOut(t.Compute(), b, m.Addr) })
	if err == nil {
		err = h.Sync()
	}
	return append([]byte(nil), b...), errors.Join(err, h.FreeHost(b))
}

// The devicetest suite detects skipped synchronization calls on the simulated CUDA driver, either from corrupted
// batches or from the driver's race reports.
func TestSuiteDetectsMissingSync(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("a real GPU may hide the mistake")
	}
	defer cudasim.Detector("guard", false)() // the guard detector would terminate the process
	defer cudasim.Reset()
	races := 0
	reported := func() bool {
		all := cudasim.Violations()
		cudasim.Reset()
		for _, v := range all {
			if strings.HasPrefix(v, "device race") {
				races++
			}
		}
		return len(all) > 0
	}
	devicetest.Suite{New: func(t *testing.T) devicetest.Device { return gpuHarness{openGPUOrSkip(t)} }, Reported: reported}.SelfTest(t)
	if races == 0 {
		t.Error("no race was reported")
	}
}

// Consecutive copies from pageable memory reuse one staging buffer, even if their sizes differ slightly.
func TestStagingBufferIsReused(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("only the simulated driver counts memory")
	}
	d, before := gpuHarness{openGPUOrSkip(t)}, cudasim.Now().PinnedBytes
	m, err := d.Alloc(1100)
	if err != nil {
		t.Fatal(err)
	}
	for n := 1000; n < 1100; n += 10 {
		src := bytes.Repeat([]byte{byte(n)}, n)
		fence, err := d.Copy(m, src)
		if err == nil {
			err = fence.Wait(t.Context())
		}
		held := cudasim.Now().PinnedBytes - before
		got, failed := d.Read(m.Slice(0, n))
		if err != nil || failed != nil || !bytes.Equal(got, src) || held != 1250 {
			t.Fatalf("%d bytes: %d bytes are page-locked, errors %v and %v", n, held, err, failed)
		}
	}
	if err := errors.Join(d.Free(m), d.Close()); err != nil || cudasim.Now().PinnedBytes != before {
		t.Errorf("%d bytes are left after Close, error %v", cudasim.Now().PinnedBytes-before, err)
	}
}

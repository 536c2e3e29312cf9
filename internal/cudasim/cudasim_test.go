package cudasim_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

func TestMain(m *testing.M) { os.Exit(cudasim.Main(m)) }

const size = 1 << 16

var sink byte

// gpuFixture holds a simulated GPU, input and output buffers on the host (slab and out), and input and output buffers
// on the device (slot and result).
type gpuFixture struct {
	*testing.T
	d            *cuda.Device
	slab, out    []byte
	slot, result pinned.Mem
}

// do runs f with Device.Do, and fails the test if f returns an error.
func (b *gpuFixture) do(f func(t *cuda.Thread) error) {
	b.Helper()
	if err := b.d.Do(f); err != nil {
		b.Error(err)
	}
}

func (b *gpuFixture) sync() {
	b.Helper()
	if err := b.d.Sync(context.Background()); err != nil {
		b.Error(err)
	}
}

// startCopyToDevice starts an asynchronous copy of the input buffer from the host to the device. The copy is delayed,
// so that it is still pending when the function returns.
func (b *gpuFixture) startCopyToDevice() (copied *cuda.Event) {
	b.Helper()
	b.do(func(t *cuda.Thread) (err error) {
		if err = errors.Join(t.Pause(t.Copies(), 20*time.Millisecond), t.CopyIn(t.Copies(), b.slot.Addr, b.slab)); err == nil {
			copied, err = t.Record(t.Copies())
		}
		return err
	})
	return copied
}

// compute simulates a kernel by copying the device's input buffer to its output buffer on the compute stream.
func (b *gpuFixture) compute() {
	b.Helper()
	b.do(func(t *cuda.Thread) error { return t.CopyOn(t.Compute(), b.result.Addr, b.slot.Addr, size) })
}

// causesFault reports whether f accesses protected memory.
func causesFault(f func()) (faulted bool) {
	debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(false)
		faulted = recover() != nil
	}()
	f()
	return faulted
}

// mistakes lists incorrect uses of CUDA that the simulator must detect. The field noticed is the expected prefix of
// the report, or "fault" if a premature memory access must cause a fault.
var mistakes = []struct {
	name      string
	detectors []string // the detectors that must be disabled for the mistake to go unreported
	noticed   string
	do        func(b *gpuFixture) (faulted bool)
}{
	{"the host writes to a slab before its copy has ended", []string{"guard"}, "fault", func(b *gpuFixture) bool {
		defer b.startCopyToDevice().Release()
		return causesFault(func() { b.slab[100]++ })
	}},
	{"the host writes to a slab before its copy has ended, unseen by the guard", []string{"checksum"}, "source changed: ", func(b *gpuFixture) bool {
		defer cudasim.Detector("guard", false)()
		defer b.startCopyToDevice().Release()
		b.slab[100]++
		return false
	}},
	{"compute does not wait for the copy", []string{"clocks"}, "device race: cuMemcpyDtoDAsync", func(b *gpuFixture) bool {
		defer b.startCopyToDevice().Release()
		b.compute()
		return false
	}},
	{"a copy fills a slot that compute still reads", []string{"clocks"}, "device race: cuMemcpyHtoDAsync", func(b *gpuFixture) bool {
		b.do(func(t *cuda.Thread) error { return t.Pause(t.Compute(), 5*time.Millisecond) })
		b.compute()
		b.startCopyToDevice().Release()
		return false
	}},
	{"the host reads a result before it is there", []string{"guard"}, "fault", func(b *gpuFixture) bool {
		b.do(func(t *cuda.Thread) error {
			return errors.Join(t.Pause(t.Compute(), 5*time.Millisecond), t.CopyOut(t.Compute(), b.out, b.result.Addr))
		})
		return causesFault(func() { sink = b.out[7] })
	}},
	{"two copies write to one slab", []string{"clocks"}, "host memory race: ", func(b *gpuFixture) bool {
		b.do(func(t *cuda.Thread) error {
			return errors.Join(t.CopyOut(t.Compute(), b.out, b.result.Addr), t.CopyOut(t.Copies(), b.out, b.slot.Addr))
		})
		return false
	}},
	{"memory is used after it is freed", []string{"addresses"}, "bad address: cuMemcpyDtoDAsync", func(b *gpuFixture) bool {
		m, err := b.d.Alloc(size)
		if err = errors.Join(err, b.d.Free(m)); err != nil {
			b.Error(err)
		}
		b.d.Do(func(t *cuda.Thread) error { return t.CopyOn(t.Compute(), b.result.Addr, m.Addr, size) })
		return false
	}},
	{"memory is used beyond its end", []string{"addresses"}, "bad address: cuMemsetD8Async", func(b *gpuFixture) bool {
		b.d.Do(func(t *cuda.Thread) error { return t.Fill(t.Compute(), b.result.Addr, 1, size+1) })
		return false
	}},
	{"a stream is used after it is destroyed", []string{"handles"}, "use after destroy: a stream", func(b *gpuFixture) bool {
		b.d.Do(func(t *cuda.Thread) error {
			s, err := t.NewStream()
			if err == nil {
				err = t.CloseStream(s)
			}
			if err == nil {
				err = t.Fill(s, b.result.Addr, 1, size)
			}
			return err
		})
		return false
	}},
	{"an event is never released", []string{"leaks"}, "leak: events: 1", func(b *gpuFixture) bool {
		b.do(func(t *cuda.Thread) error {
			_, err := t.Record(t.Compute())
			return err
		})
		return false
	}},
	{"an asynchronous copy from pageable memory", []string{"strict"}, "pageable: cuMemcpyHtoDAsync", copyFromPageableMemory},
}

func copyFromPageableMemory(b *gpuFixture) (faulted bool) {
	b.do(func(t *cuda.Thread) error { return t.CopyIn(t.Compute(), b.result.Addr, make([]byte, 100)) })
	return false
}

// collectViolations runs f on a freshly reset simulated GPU, and returns the violations that the simulator reports.
func collectViolations(t *testing.T, f func(b *gpuFixture) bool) (violations []string) {
	t.Helper()
	cudasim.Reset()
	defer cudasim.Reset()
	d, err := cuda.Open(0)
	if err != nil {
		t.Skip(err)
	}
	b := &gpuFixture{T: t, d: d}
	var errs [4]error
	b.slab, errs[0] = d.AllocHost(size)
	b.out, errs[1] = d.AllocHost(size)
	b.slot, errs[2] = d.Alloc(size)
	b.result, errs[3] = d.Alloc(size)
	for i := range b.slab {
		b.slab[i] = byte(i)
	}
	faulted := f(b)
	b.sync()
	if err := errors.Join(append(errs[:], d.FreeHost(b.slab), d.FreeHost(b.out), d.Free(b.slot), d.Free(b.result), d.Close())...); err != nil {
		t.Error(err)
	}
	if violations = cudasim.Violations(); faulted {
		violations = append(violations, "fault")
	}
	return violations
}

// The simulator reports each incorrect use of CUDA, and stops reporting it when the corresponding detector is
// disabled.
func TestSimulatorDetectsCUDAMisuse(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	for _, m := range mistakes {
		t.Run(m.name, func(t *testing.T) {
			// The checksum detector would report the same mistakes as the guard detector, only later.
			defer cudasim.Detector("checksum", m.detectors[0] == "checksum")()
			if got := collectViolations(t, m.do); len(got) == 0 || !strings.HasPrefix(got[0], m.noticed) {
				t.Errorf("the driver reports %q, want %q", got, m.noticed)
			}
			for _, name := range m.detectors {
				defer cudasim.Detector(name, false)()
			}
			if got := collectViolations(t, m.do); len(got) > 0 {
				t.Errorf("without %v, the driver still reports %q", m.detectors, got)
			}
		})
	}
}

// A correctly synchronized program computes the expected bytes and causes no violations, under each of the
// simulator's scheduling policies.
func TestRightProgram(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	if os.Getenv("SHARDFEED_RIGHT") == "" {
		for _, policy := range []string{"eager", "random", "lazy"} {
			for seed := range 3 {
				cmd := exec.Command(os.Args[0], "-test.run", "RightProgram")
				cmd.Env = append(os.Environ(), "SHARDFEED_RIGHT=1", "SIM_POLICY="+policy, fmt.Sprint("SIM_SEED=", seed), "GORACE=atexit_sleep_ms=10")
				if out, err := cmd.CombinedOutput(); err != nil {
					t.Errorf("%s, seed %d: %v\n%s", policy, seed, err, out)
				}
			}
		}
		return
	}
	got := collectViolations(t, func(b *gpuFixture) bool {
		for round := range 20 {
			for i := range b.slab {
				b.slab[i] = byte(i + round)
			}
			copied := b.startCopyToDevice()
			b.do(func(t *cuda.Thread) error { return t.Join(t.Compute(), copied) })
			b.compute()
			var computed, read *cuda.Event
			b.do(func(t *cuda.Thread) (err error) {
				if computed, err = t.Record(t.Compute()); err != nil {
					return err
				}
				err = errors.Join(t.Join(t.Copies(), computed), t.CopyOut(t.Compute(), b.out, b.result.Addr))
				if err == nil {
					read, err = t.Record(t.Compute())
				}
				return err
			})
			for _, e := range []*cuda.Event{copied, read} {
				if err := b.d.Wait(b.Context(), e); err != nil {
					b.Error(err)
				}
			}
			for _, e := range []*cuda.Event{copied, computed, read} {
				e.Release()
			}
			for i, x := range b.out {
				if x != byte(i+round) {
					b.Fatalf("round %d: byte %d is %d", round, i, x)
				}
			}
		}
		return false
	})
	if len(got) > 0 {
		t.Errorf("got violations %q, want none", got)
	}
}

// FailAt injects an error into the chosen driver call, and Failed returns the name of that call.
func TestFailAt(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	collectViolations(t, func(b *gpuFixture) bool {
		cudasim.FailAt(2, 2)
		first := b.d.Do(func(t *cuda.Thread) error { return t.Fill(t.Compute(), b.slot.Addr, 0, size) })
		err := b.d.Do(func(t *cuda.Thread) error { return t.Fill(t.Compute(), b.slot.Addr, 0, size) })
		if first != nil || !errors.Is(err, cuda.OutOfMemory) || cudasim.Failed() != "cuMemsetD8Async" {
			b.Errorf("the second call returns %v (the first: %v), in %q", err, first, cudasim.Failed())
		}
		return false
	})
}

// A driver may refuse to pin memory with any error code. Copies from pageable memory are then allowed, until Reset.
func TestRefusalToPinAllowsPageableCopies(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	const outOfMemory, unknownError = 2, 999
	for _, code := range []int{outOfMemory, unknownError} {
		violations := collectViolations(t, func(b *gpuFixture) bool {
			cudasim.FailAt(1, code)
			if _, err := b.d.AllocHost(size); err == nil || cudasim.Failed() != "cuMemHostAlloc" {
				t.Fatalf("code %d: AllocHost returns %v, and the failed call is %q", code, err, cudasim.Failed())
			}
			return copyFromPageableMemory(b)
		})
		if len(violations) > 0 {
			t.Errorf("code %d: after the refusal, the driver reports %q", code, violations)
		}
		if len(collectViolations(t, copyFromPageableMemory)) == 0 {
			t.Errorf("code %d: after Reset, the driver still allows pageable copies", code)
		}
	}
}

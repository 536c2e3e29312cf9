package pinned_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/internal/devicetest"
)

// hostHarness adapts a Host to devicetest.Device. It simulates device work with time.Sleep, so under synctest, every
// operation that does not wait for that work runs first.
type hostHarness struct{ *pinned.Host }

func (h hostHarness) Compute(dst, src pinned.Mem, busy time.Duration) error {
	h.Queue(func() {
		time.Sleep(busy)
		copy(dst.Bytes, src.Bytes)
	})
	return nil
}

func (h hostHarness) Stall(busy time.Duration) error {
	h.QueueCopy(func() { time.Sleep(busy) })
	return nil
}

func (h hostHarness) Read(m pinned.Mem) ([]byte, error) {
	err := h.Sync()
	return bytes.Clone(m.Bytes), err
}

var hostSuite = devicetest.Suite{
	New:  func(*testing.T) devicetest.Device { return hostHarness{pinned.NewHost()} },
	Wrap: synctest.Test,
}

func TestHostConformance(t *testing.T) { hostSuite.Run(t) }

// The devicetest suite detects a Host that skips synchronization calls. With -race, each case runs in a subprocess
// and must trigger the race detector.
func TestSuiteDetectsMissingSyncOnHost(t *testing.T) {
	if raceEnabled {
		expectDataRace(t, "DelayCompute")
		expectDataRace(t, "DelayCopies")
		expectDataRace(t, "Wait")
		return
	}
	hostSuite.SelfTest(t)
}

// The race detector reports a missing call to DelayCopies even if the compute work finishes long before the copy
// starts.
func TestUnsynchronizedCopyIsADataRace(t *testing.T) {
	if raceEnabled {
		expectDataRace(t, "late")
		return
	}
	t.Run("late", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			h := hostHarness{pinned.NewHost()}
			slot, _ := h.Alloc(1 << 10)
			result, _ := h.Alloc(1 << 10)
			h.Compute(result, slot, 0)
			time.Sleep(time.Hour)
			f, err := h.Copy(slot, make([]byte, 1<<10))
			if err := errors.Join(err, f.Wait(t.Context()), h.Sync(), h.Free(slot), h.Free(result), h.Close()); err != nil {
				t.Fatal(err)
			}
		})
	})
}

const raceSubprocessEnv = "SHARDFEED_TEST_RACE"

// raceEnabled is true in the parent process of a -race build, where intentional data races must run in a subprocess.
var raceEnabled = raceBuild && os.Getenv(raceSubprocessEnv) == ""

// expectDataRace runs the named subtest of t in a subprocess, and checks that the race detector reports a data race.
func expectDataRace(t *testing.T, name string) {
	t.Run(name, func(t *testing.T) {
		child := exec.Command(os.Args[0], "-test.run", "^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
		child.Env = append(os.Environ(), raceSubprocessEnv+"=1")
		out, err := child.CombinedOutput()
		if err == nil || !strings.Contains(string(out), "WARNING: DATA RACE") {
			t.Errorf("no data race is reported: %v\n%s", err, out)
		}
	})
}

func TestHostRunsQueuedFunctionsInOrder(t *testing.T) {
	h := pinned.NewHost()
	var got []int
	for k := range 1000 {
		h.Queue(func() {
			if got = append(got, k); k%100 == 0 {
				h.Queue(func() { got = append(got, -1-k) }) // queued functions may call Queue
			}
		})
	}
	if err := h.Sync(); err != nil {
		t.Fatal(err)
	}
	h.Run(func() {}) // wait for the nested calls to Queue
	got = slices.DeleteFunc(got, func(k int) bool { return k < 0 })
	if len(got) != 1000 || !slices.IsSorted(got) {
		t.Errorf("the order is %v", got)
	}
	if err := h.Close(); err != nil {
		t.Error(err)
	}
}

func TestHostPropagatesPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := pinned.NewHost()
		ran := 0
		count := func() { ran++ }

		// A panic in Run reaches the caller.
		func() {
			defer func() {
				if p := recover(); p != 42 {
					t.Errorf("Run panicked with %v, want 42", p)
				}
			}()
			h.Run(func() { panic(42) })
		}()
		// So does runtime.Goexit, which t.FailNow calls.
		ended := make(chan bool)
		go func() {
			defer close(ended)
			h.Run(func() { runtime.Goexit() })
			t.Error("Run returned although its function called runtime.Goexit")
		}()
		<-ended
		h.Queue(count)
		if err := h.Sync(); err != nil {
			t.Errorf("Sync reports panics that Run already reported: %v", err)
		}

		// Sync and Close return the first panic of a function passed to Queue.
		h.Queue(func() { planted() })
		h.Queue(func() { panic("the second") })
		h.Queue(runtime.Goexit)
		h.Queue(count)
		err := h.Sync()
		for range 2 { // first the error from Sync, then the one from Close
			for _, want := range []string{"compute stream panicked: planted", "planted()"} {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("the error is %v, want %q in it", err, want)
				}
			}
			err = h.Close()
		}
		if ran != 2 {
			t.Errorf("%d functions ran after those that panicked, want 2", ran)
		}
	})
}

// planted panics. It is not inlined, so that a test can find its name in the stack trace.
//
//go:noinline
func planted() { panic("planted") }

func TestHostCloseReportsGoexitInQueuedFunction(t *testing.T) {
	h := pinned.NewHost()
	h.Queue(runtime.Goexit)
	if err := h.Close(); err == nil || !strings.Contains(err.Error(), "Goexit") {
		t.Errorf("Close: %v", err)
	}
}

func TestHostUseAfterClose(t *testing.T) {
	h := pinned.NewHost()
	ran := false
	h.Queue(func() { ran = true })
	if err := errors.Join(h.Close(), h.Close(), h.Sync()); err != nil || !ran {
		t.Errorf("Close, Close, Sync: %v; ran: %v", err, ran)
	}
	for name, f := range map[string]func(func()){"Queue": h.Queue, "Run": h.Run} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if p := recover(); p == nil || !strings.Contains(fmt.Sprint(p), "after Close") {
					t.Errorf("%s after Close panics with %v", name, p)
				}
			}()
			f(func() { t.Error("ran after Close") })
		})
	}
}

// If page-locking fails, the Host falls back to pageable memory and does not try to lock again.
func TestHostFallsBackToPageableMemory(t *testing.T) {
	h := pinned.NewHost()
	tries, refused := 0, errors.New("refused")
	h.SetLock(func(b []byte) error {
		if tries++; tries == 2 {
			return refused
		}
		return nil
	})
	for k, want := range []error{nil, refused, refused} {
		b, err := h.AllocHost(100)
		if err != nil {
			t.Fatal(err)
		}
		b[99] = 1
		if got := h.Locked(); got != want {
			t.Errorf("Locked after %d allocations: %v, want %v", k+1, got, want)
		}
		m, err := h.Alloc(100)
		if err := errors.Join(err, h.FreeHost(b), h.Free(m)); err != nil {
			t.Fatal(err)
		}
	}
	if tries != 2 {
		t.Errorf("locking was tried %d times, want 2", tries)
	}
	if err := h.Close(); err != nil {
		t.Error(err)
	}
}

// A Host returns an error if host memory is passed where device memory is expected, or vice versa.
func TestHostRejectsWrongMemoryKind(t *testing.T) {
	h := pinned.NewHost()
	b, _ := h.AllocHost(64)
	m, _ := h.Alloc(64)
	if h.Free(pinned.Mem{Bytes: b, Len: 64}) == nil || h.FreeHost(m.Bytes) == nil {
		t.Error("Free and FreeHost accept the other kind of memory")
	}
	if _, err := h.Copy(pinned.Mem{Bytes: b, Len: 64}, nil); err == nil {
		t.Error("a copy to host memory gives no error")
	}
	if _, err := h.Copy(pinned.Mem{Bytes: m.Bytes, Len: 128}, make([]byte, 128)); err == nil {
		t.Error("a copy to a Mem of wrong length gives no error")
	}
	if err := errors.Join(h.FreeHost(b), h.Free(m), h.Close()); err != nil {
		t.Error(err)
	}
}

func TestMemSlice(t *testing.T) {
	m := pinned.Mem{Addr: 4096, Bytes: make([]byte, 100), Len: 100}
	s := m.Slice(10, 30).Slice(5, 20)
	if s.Addr != 4111 || s.Len != 15 || len(s.Bytes) != 15 || cap(s.Bytes) != 15 || &s.Bytes[0] != &m.Bytes[15] {
		t.Errorf("Slice = %+v", s)
	}
	if s := (pinned.Mem{Len: 4}).Slice(1, 3); s.Addr != 0 || s.Bytes != nil || s.Len != 2 {
		t.Errorf("Slice of unreachable memory at 0 = %+v", s)
	}
	for _, ij := range [][2]int{{-1, 1}, {2, 1}, {0, 101}} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("Slice(%d, %d) does not panic", ij[0], ij[1])
				}
			}()
			m.Slice(ij[0], ij[1])
		}()
	}
}

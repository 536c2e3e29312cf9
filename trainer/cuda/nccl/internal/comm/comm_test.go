package comm

import (
	"errors"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

func TestMain(m *testing.M) { os.Exit(cudasim.Main(m)) }

// NCCL enqueues a collective asynchronously, so an event recorded before WaitReady may precede the collective on the
// stream. The simulator must report a race without WaitReady, and no race with it.
func TestWaitReadyPreventsStreamRace(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	defer cudasim.Reset()
	if noticed := runAllReduce(t, true); noticed != "" {
		t.Errorf("the driver reports %q", noticed)
	}
	for range 100 { // the race does not occur on every run
		if strings.Contains(runAllReduce(t, false), "device race: ") {
			return
		}
	}
	t.Error("the simulator reported no race in 100 runs without WaitReady")
}

// The simulator must report an NCCL call made from a thread that has no current CUDA context.
func TestCallWithoutContextIsReported(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	defer cudasim.Reset()
	for _, lost := range []bool{false, true} {
		cudasim.Reset()
		d, err := cuda.Open(0)
		if err != nil {
			t.Fatal(err)
		}
		id, err := NewID(d)
		if err != nil {
			t.Fatal(err)
		}
		c, err := New(t.Context(), d, 1, 0, id)
		if err != nil {
			t.Fatal(err)
		}
		if lost {
			runtime.LockOSThread() // never unlocked, so that no other test gets this thread
			driver, err := nvidia.Driver()
			if err != nil || driver.Call("cuCtxSetCurrent", 0) != 0 { // Device.Queue may have left a context
				t.Fatal("cannot detach the context:", err)
			}
			if err := c.Queue(func() error { return nil }); err != nil { // called outside Device.Do, so there is no context
				t.Fatal(err)
			}
		}
		if err := errors.Join(c.Abort(errors.New("the test has ended")), d.Close()); err != nil {
			t.Fatal(err)
		}
		if noticed := strings.Join(cudasim.Violations(), "\n"); lost && !strings.Contains(noticed, "context: ncclGroupStart") || !lost && noticed != "" {
			t.Errorf("without the context: %v; the driver reports %q", lost, noticed)
		}
	}
}

// runAllReduce starts an all-reduce, records an event, and clears the result on another stream that waits for the
// event. If waitReady is true, it calls WaitReady before recording the event. It returns the violations that the
// simulated driver reports.
func runAllReduce(t *testing.T, waitReady bool) (violations string) {
	t.Helper()
	const n = 1000
	cudasim.Reset()
	d, err := cuda.Open(0)
	if err != nil {
		t.Fatal(err)
	}
	id, err := NewID(d)
	if err != nil {
		t.Fatal(err)
	}
	c, err := New(t.Context(), d, 1, 0, id)
	if err != nil {
		t.Fatal(err)
	}
	from, err := d.Alloc(4 * n)
	if err != nil {
		t.Fatal(err)
	}
	to, err := d.Alloc(4 * n)
	if err != nil {
		t.Fatal(err)
	}
	err = d.Do(func(t *cuda.Thread) error {
		return errors.Join(t.Fill(t.Copies(), from.Addr, 1, 4*n), c.Queue(func() error {
			return c.AllReduce(from.Addr, to.Addr, n, Float32, t.Copies())
		}))
	})
	if waitReady {
		err = errors.Join(err, c.WaitReady(t.Context(), "ncclAllReduce"))
	}
	err = errors.Join(err, d.Do(func(t *cuda.Thread) error {
		end, err := t.Record(t.Copies())
		if err == nil {
			err = errors.Join(t.Join(t.Compute(), end), t.Fill(t.Compute(), to.Addr, 0, 4*n))
			end.Release()
		}
		return err
	}), c.WaitReady(t.Context(), "ncclAllReduce"), d.Sync(t.Context()), c.Close(t.Context()), d.Free(from), d.Free(to), d.Close())
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(cudasim.Violations(), "\n")
}

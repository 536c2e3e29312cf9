package cudasim_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// simulated loads one of the simulator's libraries, so that a test can make calls that the bindings never make.
func simulated(t *testing.T, name string) *nvidia.Library {
	t.Helper()
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	library, err := nvidia.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	return library
}

// loadHelpers compiles and loads testdata/helpers.c.
func loadHelpers(t *testing.T) *nvidia.Library {
	t.Helper()
	nccl := simulated(t, os.Getenv("SHARDFEED_NCCL")).Path
	path := filepath.Join(t.TempDir(), "libhelpers.so")
	cmd := exec.Command("gcc", "-shared", "-fPIC", "-Isrc", "-o", path, "testdata/helpers.c", nccl, "-L"+filepath.Dir(nccl), "-lcuda")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return simulated(t, path)
}

const storePTX = ".version 7.0\n.entry store("

// graphFixture is a gpuFixture inside Device.Do, with the kernel of testdata/helpers.c loaded.
type graphFixture struct {
	*gpuFixture
	thread *cuda.Thread
	stream cuda.Stream
	driver *nvidia.Library
	module *cuda.Module // nil after a test has unloaded it
	kernel *cuda.Kernel
	polls  uint64 // the number of calls to ncclCommGetAsyncError
}

// onDeviceThread runs f on a fresh simulated GPU, and returns the violations.
func onDeviceThread(t *testing.T, f func(g *graphFixture)) []string {
	driver := simulated(t, "libcuda.so.1")
	return collectViolations(t, func(b *gpuFixture) bool {
		b.do(func(thread *cuda.Thread) (err error) {
			g := &graphFixture{gpuFixture: b, thread: thread, stream: thread.Compute(), driver: driver}
			if g.module, err = thread.Load([]byte(storePTX)); err != nil {
				return err
			}
			g.kernel, _ = thread.Kernel(g.module, "store") // only tests that call loadHelpers have and use it
			if f(g); g.module == nil {
				return nil
			}
			g.wait()
			return thread.Unload(g.module)
		})
		return false
	})
}

func (g *graphFixture) check(err error) {
	g.Helper()
	if err != nil {
		g.Error(err)
	}
}

// expect reports an error unless a C function has returned the wanted status.
func (g *graphFixture) expect(status, want int32) {
	g.Helper()
	if status != want {
		g.Errorf("the call returns %d, want %d", status, want)
	}
}

func (g *graphFixture) wait() { g.expect(g.driver.Call("cuStreamSynchronize", g.stream.Handle()), 0) }

func (g *graphFixture) store(at uintptr, value byte) error {
	return g.thread.Launch(g.stream, g.kernel, cuda.Dim{X: 1}, cuda.Dim{X: 1}, uint64(at), uint64(value))
}

// capture returns the graph of queue, which must succeed.
func (g *graphFixture) capture(queue func() error) *cuda.Graph {
	graph, err := g.thread.Capture(g.stream, queue)
	g.check(err)
	return graph
}

// whileCapturing calls f during a capture that must remain valid, and discards the graph.
func (g *graphFixture) whileCapturing(f func()) {
	g.check(g.thread.FreeGraph(g.capture(func() error { f(); return nil })))
}

// replayOnce replays a graph and frees it.
func (g *graphFixture) replayOnce(graph *cuda.Graph) {
	g.check(errors.Join(g.thread.Replay(g.stream, graph), g.thread.FreeGraph(graph)))
}

// onOtherThread runs f on another OS thread, with the same context.
func (g *graphFixture) onOtherThread(f func()) {
	var context uintptr
	g.expect(g.driver.Call("cuCtxGetCurrent", uintptr(unsafe.Pointer(&context))), 0)
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		g.expect(g.driver.Call("cuCtxSetCurrent", context), 0)
		f()
	}()
	<-done
}

// withCommunicator calls f with a function that queues an all-reduce, and waits until NCCL has issued it.
func (g *graphFixture) withCommunicator(helpers *nvidia.Library, f func(allReduce func())) {
	const inProgress, float32Type, sum = 7, 7, 0
	var comm uintptr
	await := func(status int32) {
		for status == inProgress {
			g.polls++
			g.expect(helpers.Call("ncclCommGetAsyncError", comm, uintptr(unsafe.Pointer(&status))), 0)
		}
		g.expect(status, 0)
	}
	await(helpers.Call("start_communicator", uintptr(unsafe.Pointer(&comm))))
	f(func() {
		await(helpers.Call("ncclAllReduce", g.slot.Addr, g.slot.Addr, 1, float32Type, sum, comm, g.stream.Handle()))
	})
	g.wait()
	g.expect(helpers.Call("ncclCommDestroy", comm), 0)
}

// expectViolation checks that the simulator reports the mistake, but not once the detector is disabled.
func expectViolation(t *testing.T, detector, want string, mistake func(g *graphFixture)) {
	t.Run(want, func(t *testing.T) {
		if got := onDeviceThread(t, mistake); len(got) == 0 || !strings.HasPrefix(got[0], want) {
			t.Errorf("the driver reports %q, want %q", got, want)
		}
		defer cudasim.Detector(detector, false)()
		if got := onDeviceThread(t, mistake); len(got) > 0 {
			t.Errorf("without the detector %s, the driver still reports %q", detector, got)
		}
	})
}

// The calls that CUDA forbids on a capturing thread fail, and invalidate the capture.
func TestCapturingThreadMustNotAllocateOrWait(t *testing.T) {
	// The driver rejects these calls before it reads their arguments.
	for _, name := range []string{
		"cuMemAlloc_v2", "cuMemFree_v2", "cuMemHostAlloc", "cuMemFreeHost", "cuModuleLoadData", "cuModuleUnload",
		"cuStreamSynchronize", "cuEventSynchronize", "cuEventQuery", "cuEventElapsedTime",
	} {
		expectViolation(t, "capture", "capture: "+strings.TrimSuffix(name, "_v2")+" is called on a thread", func(g *graphFixture) {
			const unsupported = 900
			_, err := g.thread.Capture(g.stream, func() error {
				g.expect(g.driver.Call(name, 0, 0, 0), unsupported)
				return nil
			})
			if err == nil || !strings.Contains(err.Error(), "CAPTURE_INVALIDATED") {
				g.Errorf("Capture returns %v, want an invalidated capture", err)
			}
		})
	}
}

func TestSimulatorDetectsCaptureMisuse(t *testing.T) {
	helpers := loadHelpers(t)
	const globalMode, threadLocalMode, unsupported, wrongThread = 0, 1, 900, 908
	expectViolation(t, "capture", "capture: the mode is 0", func(g *graphFixture) {
		var graph uintptr
		g.expect(g.driver.Call("cuStreamBeginCapture_v2", g.stream.Handle(), globalMode), 0)
		g.expect(g.driver.Call("cuStreamEndCapture", g.stream.Handle(), uintptr(unsafe.Pointer(&graph))), 0)
		g.expect(g.driver.Call("cuGraphDestroy", graph), 0)
	})
	expectViolation(t, "capture", "capture: cuStreamEndCapture is called on another thread", func(g *graphFixture) {
		g.expect(g.driver.Call("cuStreamBeginCapture_v2", g.stream.Handle(), threadLocalMode), 0)
		g.onOtherThread(func() {
			g.expect(g.driver.Call("cuStreamEndCapture", g.stream.Handle(), uintptr(unsafe.Pointer(new(uintptr)))), wrongThread)
		})
	})
	expectViolation(t, "capture", "capture: cuStreamSynchronize uses a stream", func(g *graphFixture) {
		g.thread.Capture(g.stream, func() error {
			g.onOtherThread(func() { g.expect(g.driver.Call("cuStreamSynchronize", g.stream.Handle()), unsupported) })
			return nil
		})
	})
	expectViolation(t, "capture", "capture: cuMemsetD8Async is queued on a stream that another thread", func(g *graphFixture) {
		g.whileCapturing(func() {
			g.onOtherThread(func() { g.check(g.thread.Fill(g.stream, g.slot.Addr, 0, 1)) })
		})
	})
	expectViolation(t, "capture", "capture: cuEventRecord uses a stream", func(g *graphFixture) {
		g.whileCapturing(func() {
			event, err := g.thread.Record(g.stream)
			event.Release()
			g.check(err)
		})
	})
	expectViolation(t, "capture", "capture: cuStreamWaitEvent uses a stream", func(g *graphFixture) {
		event, err := g.thread.Record(g.thread.Copies())
		defer event.Release()
		g.whileCapturing(func() { g.check(errors.Join(err, g.thread.Join(g.stream, event))) })
	})
	expectViolation(t, "capture", "capture: cuLaunchHostFunc uses a stream", func(g *graphFixture) {
		g.whileCapturing(func() { g.check(g.thread.Pause(g.stream, 0)) })
	})
	expectViolation(t, "capture", "capture: ncclAllReduce uses a stream", func(g *graphFixture) {
		g.withCommunicator(helpers, g.whileCapturing)
	})
	expectViolation(t, "capture", "capture: cuMemcpyHtoDAsync uses pageable memory", func(g *graphFixture) {
		g.whileCapturing(func() { g.check(g.thread.CopyIn(g.stream, g.slot.Addr, make([]byte, 8))) })
	})
	expectViolation(t, "capture", "capture: store is captured, but has never run", func(g *graphFixture) {
		g.whileCapturing(func() { g.check(g.store(g.slot.Addr, 1)) })
	})
}

func TestSimulatorDetectsReplayMisuse(t *testing.T) {
	loadHelpers(t)
	expectViolation(t, "addresses", "bad address: cuGraphLaunch replays cuMemsetD8Async", func(g *graphFixture) {
		var memory uintptr
		g.expect(g.driver.Call("cuMemAlloc_v2", uintptr(unsafe.Pointer(&memory)), 8), 0)
		graph := g.capture(func() error { return g.thread.Fill(g.stream, memory, 0, 8) })
		g.expect(g.driver.Call("cuMemFree_v2", memory), 0)
		g.replayOnce(graph)
	})
	expectViolation(t, "handles", "use after destroy: cuGraphLaunch replays store", func(g *graphFixture) {
		g.check(g.store(g.slot.Addr, 1))
		graph := g.capture(func() error { return g.store(g.slot.Addr, 1) })
		g.wait()
		g.check(g.thread.Unload(g.module))
		g.module = nil
		g.replayOnce(graph)
	})
	expectViolation(t, "clocks", "device race: cuMemsetD8Async", func(g *graphFixture) {
		graph := g.capture(func() error { return g.thread.Fill(g.stream, g.slot.Addr, 0, 8) })
		g.check(g.thread.CopyIn(g.thread.Copies(), g.slot.Addr, g.slab))
		g.replayOnce(graph)
	})
	captureNothing := func(g *graphFixture) (graph uintptr) {
		g.expect(g.driver.Call("cuStreamBeginCapture_v2", g.stream.Handle(), 1), 0)
		g.expect(g.driver.Call("cuStreamEndCapture", g.stream.Handle(), uintptr(unsafe.Pointer(&graph))), 0)
		return graph
	}
	expectViolation(t, "leaks", "leak: graphs: 1", func(g *graphFixture) { captureNothing(g) })
	expectViolation(t, "handles", "use after destroy: cuGraphDestroy", func(g *graphFixture) {
		const invalidValue = 1
		graph := captureNothing(g)
		g.expect(g.driver.Call("cuGraphDestroy", graph), 0)
		g.expect(g.driver.Call("cuGraphDestroy", graph), invalidValue)
	})
}

// A replay uses the kernel arguments of the capture, but the current contents of memory. It is one call and one entry
// of the trace, and it finishes even if the graph is freed first.
func TestReplayIsOneCallWithFrozenArguments(t *testing.T) {
	loadHelpers(t)
	violations := onDeviceThread(t, func(g *graphFixture) {
		g.check(g.store(g.slot.Addr, 1))
		graph := g.capture(func() error {
			return errors.Join(g.thread.CopyIn(g.stream, g.slot.Addr, g.slab[:2]), g.store(g.slot.Addr, 2), g.thread.CopyOut(g.stream, g.out[:2], g.slot.Addr))
		})
		g.slab[1] = 77
		g.check(errors.Join(g.store(g.slot.Addr, 3), g.thread.Pause(g.stream, 20*time.Millisecond)))
		before := cudasim.Now()
		trace := cudasim.Trace(func() { g.check(g.thread.Replay(g.stream, graph)) })
		if calls := cudasim.Now().Calls - before.Calls; calls != 1 || !slices.Equal(trace, []cudasim.Call{{Name: "cuGraphLaunch"}}) {
			t.Errorf("a replay makes %d calls, with the trace %v", calls, trace)
		}
		g.check(g.thread.FreeGraph(graph))
		g.wait()
		if g.out[0] != 2 || g.out[1] != 77 || before.Graphs != 1 {
			t.Errorf("the replay copies %v, with %d live graphs; want [2 77] and 1", g.out[:2], before.Graphs)
		}
	})
	if len(violations) > 0 {
		t.Errorf("got violations %q, want none", violations)
	}
}

// Another thread may allocate and wait during a thread-local capture, and Stats counts its allocations.
func TestOtherThreadsMayAllocateDuringCapture(t *testing.T) {
	violations := onDeviceThread(t, func(g *graphFixture) {
		before := cudasim.Now().Allocations
		g.whileCapturing(func() {
			g.onOtherThread(func() {
				var device, host uintptr
				g.expect(g.driver.Call("cuMemAlloc_v2", uintptr(unsafe.Pointer(&device)), 8), 0)
				g.expect(g.driver.Call("cuMemHostAlloc", uintptr(unsafe.Pointer(&host)), 8, 0), 0)
				g.expect(g.driver.Call("cuMemFree_v2", device), 0)
				g.expect(g.driver.Call("cuMemFreeHost", host), 0)
			})
		})
		if n := cudasim.Now().Allocations - before; n != 2 {
			t.Errorf("Stats counts %d allocations, want 2", n)
		}
	})
	if len(violations) > 0 {
		t.Errorf("got violations %q, want none", violations)
	}
}

package cuda

import (
	"cmp"
	"errors"
	"unsafe"

	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// Graph is a recorded sequence of GPU work (a CUDA graph), which [Thread.Replay] queues with a single driver call.
type Graph struct {
	template   uintptr // the CUgraph that the capture produced; 0 once it is destroyed
	executable uintptr // the CUgraphExec that was instantiated from template
}

// Capture calls queue, and records the work that it queues on s instead of running that work. The caller must free
// the result with FreeGraph. If queue fails or panics, the recording is discarded, and s remains usable.
//
// The graph keeps the addresses and kernel arguments that queue passed, so values that change between replays must
// come from memory. queue may launch kernels, fill and copy memory, and call cuBLAS and cuDNN. It must not allocate or
// free memory, wait for the GPU, load modules, use events or call NCCL. Run the same work once before capturing it,
// because the driver and the libraries initialize lazily. Other threads may use the GPU during a capture, but not s.
func (t *Thread) Capture(s Stream, queue func() error) (graph *Graph, err error) {
	const threadLocal = 1 // CU_STREAM_CAPTURE_MODE_THREAD_LOCAL
	if err := driver.Call("cuStreamBeginCapture_v2", s.Handle(), threadLocal); err != nil {
		return nil, driver.Failed("cuStreamBeginCapture", err)
	}
	g := new(Graph)
	t.d.allocations.graphs[g] = true
	defer func() {
		if graph == nil { // after an error or a panic
			err = errors.Join(err, t.FreeGraph(g))
		}
	}()
	if err := g.record(s, queue); err != nil {
		return nil, err
	}
	if err := driver.Call("cuGraphInstantiateWithFlags", uintptr(unsafe.Pointer(&g.executable)), g.template, 0); err != nil {
		return nil, driver.Failed("cuGraphInstantiateWithFlags", err)
	}
	if err := g.destroyTemplate(); err != nil {
		return nil, err
	}
	return g, nil
}

// record calls queue, and then ends the capture on s, even if queue panics. It prefers the error of queue, because
// the driver only reports that an earlier call has invalidated the capture.
func (g *Graph) record(s Stream, queue func() error) (err error) {
	defer func() {
		endErr := driver.Call("cuStreamEndCapture", s.Handle(), uintptr(unsafe.Pointer(&g.template)))
		err = cmp.Or(err, driver.Failed("cuStreamEndCapture", endErr))
	}()
	return queue()
}

func (g *Graph) destroyTemplate() error {
	if g.template == 0 {
		return nil
	}
	if err := driver.Call("cuGraphDestroy", g.template); err != nil {
		return driver.Failed("cuGraphDestroy", err)
	}
	g.template = 0
	return nil
}

// Replay queues the work of g on s. The memory and the modules that the work uses must not have been freed.
func (t *Thread) Replay(s Stream, g *Graph) error {
	if !t.d.allocations.graphs[g] {
		return errors.New("cuda: cannot replay a graph that is already freed or was captured on another Device")
	}
	return driver.Failed("cuGraphLaunch", driver.Call("cuGraphLaunch", g.executable, s.Handle()))
}

// FreeGraph frees a graph from Capture. Replays that are already queued still run. It can be retried after a failure.
func (t *Thread) FreeGraph(g *Graph) error {
	if !t.d.allocations.graphs[g] {
		return errors.New("cuda: cannot free a graph that is already freed or was captured on another Device")
	}
	if err := g.destroyTemplate(); err != nil {
		return err
	}
	if g.executable != 0 {
		if err := driver.Call("cuGraphExecDestroy", g.executable); err != nil {
			return driver.Failed("cuGraphExecDestroy", err)
		}
	}
	delete(t.d.allocations.graphs, g)
	return nil
}

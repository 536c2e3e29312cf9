package cuda_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// openWithMemory opens a GPU and allocates n bytes on it. The test fails if it leaves any other resource open.
func openWithMemory(t *testing.T, n int) (gpuHarness, pinned.Mem) {
	t.Helper()
	d := openGPUOrSkip(t)
	m, err := d.Alloc(n)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(d.Free(m), d.Close()); err != nil {
			t.Error(err)
		}
	})
	return gpuHarness{d}, m
}

func (h gpuHarness) mustDo(t *testing.T, f func(th *cuda.Thread) error) {
	t.Helper()
	if err := h.Do(f); err != nil {
		t.Fatal(err)
	}
}

func (h gpuHarness) expect(t *testing.T, m pinned.Mem, want ...byte) {
	t.Helper()
	if got, err := h.Read(m); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the GPU's memory contains %v (error %v), want %v", got, err, want)
	}
}

func TestGraphRunsOnlyWhenReplayed(t *testing.T) {
	d, m := openWithMemory(t, 3)
	var graph *cuda.Graph
	d.mustDo(t, func(th *cuda.Thread) (err error) {
		s := th.Compute()
		if err := th.Fill(s, m.Addr, 0, m.Len); err != nil {
			return err
		}
		graph, err = th.Capture(s, func() error { return errors.Join(th.CopyOn(s, m.Addr+1, m.Addr, 1), th.Fill(s, m.Addr+2, 9, 1)) })
		return err
	})
	d.expect(t, m, 0, 0, 0)
	for _, input := range []byte{1, 2} {
		d.mustDo(t, func(th *cuda.Thread) error {
			return errors.Join(th.Fill(th.Compute(), m.Addr, input, m.Len), th.Replay(th.Compute(), graph))
		})
		d.expect(t, m, input, input, 9)
	}
	d.mustDo(t, func(th *cuda.Thread) error { return th.FreeGraph(graph) })
	for name, use := range map[string]func(*cuda.Thread) error{
		"Replay":    func(th *cuda.Thread) error { return th.Replay(th.Compute(), graph) },
		"FreeGraph": func(th *cuda.Thread) error { return th.FreeGraph(graph) },
	} {
		if err := d.Do(use); err == nil || !strings.Contains(err.Error(), "already freed") {
			t.Errorf("%s of a freed graph returns %v", name, err)
		}
	}
}

func TestCaptureEndsAfterErrorOrPanic(t *testing.T) {
	d, m := openWithMemory(t, 1)
	failure := errors.New("enough")
	capture := func(queue func() error) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = p.(error)
			}
		}()
		return d.Do(func(th *cuda.Thread) error {
			_, err := th.Capture(th.Compute(), queue)
			return err
		})
	}
	for i, queue := range []func() error{func() error { return failure }, func() error { panic(failure) }} {
		if err := capture(queue); !errors.Is(err, failure) {
			t.Errorf("Capture fails with %v, want %v", err, failure)
		}
		d.mustDo(t, func(th *cuda.Thread) error { return th.Fill(th.Compute(), m.Addr, byte(i), 1) })
		d.expect(t, m, byte(i))
	}
}

func TestCloseReportsAndFreesGraphs(t *testing.T) {
	d := gpuHarness{openGPUOrSkip(t)}
	d.mustDo(t, func(th *cuda.Thread) error {
		_, err := th.Capture(th.Compute(), func() error { return nil })
		return err
	})
	if err := d.Close(); err == nil || !strings.Contains(err.Error(), "1 graphs") {
		t.Errorf("Close with a graph returns %v", err)
	}
	if graphs, violations := cudasim.Now().Graphs, cudasim.Violations(); graphs != 0 || len(violations) > 0 {
		t.Errorf("after Close, the driver has %d graphs and reports %q", graphs, violations)
	}
}

func TestFailedCaptureLeaksNothing(t *testing.T) {
	skipWithoutSimulator(t)
	d, m := openWithMemory(t, 1)
	defer cudasim.FailAt(0, 0)
	for i, call := range []string{"cuStreamBeginCapture", "cuMemsetD8Async", "cuStreamEndCapture", "cuGraphInstantiateWithFlags", "cuGraphDestroy"} {
		cudasim.FailAt(i+1, 999)
		err := d.Do(func(th *cuda.Thread) error {
			_, err := th.Capture(th.Compute(), func() error { return th.Fill(th.Compute(), m.Addr, 99, 1) })
			return err
		})
		if err == nil || !strings.Contains(err.Error(), call+": CUDA_ERROR_UNKNOWN") || cudasim.Now().Graphs != 0 {
			t.Errorf("if %s fails, Capture returns %v and leaves %d graphs", call, err, cudasim.Now().Graphs)
		}
		d.mustDo(t, func(th *cuda.Thread) error { return th.Fill(th.Compute(), m.Addr, byte(i), 1) })
		d.expect(t, m, byte(i))
	}
}

//go:build linux

package nccl_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
)

var hangPrograms = map[string]func(ctx context.Context, g *nccl.Group, e *gpu.Engine) error{
	// The second all-reduce is large enough to need another algorithm.
	"two sizes": func(ctx context.Context, g *nccl.Group, _ *gpu.Engine) error {
		return sumOnes(ctx, g, 10, 100_000)
	},
	// As in a training step, an all-gather follows an all-reduce that is still running.
	"overlapping": func(ctx context.Context, g *nccl.Group, _ *gpu.Engine) error {
		v, err := g.Alloc(100_000)
		if err := errors.Join(err, sumOnes(ctx, g, 10)); err != nil {
			return err
		}
		wait, err := g.AllReduce(ctx, v)
		if err != nil {
			return err
		}
		if err := g.Launch(); err != nil {
			return err
		}
		_, err = g.AllGather(ctx, nil)
		return errors.Join(err, wait())
	},
	"canceled": func(ctx context.Context, g *nccl.Group, _ *gpu.Engine) error {
		if err := sumOnes(ctx, g, 10); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Second, errors.New("the program gave up"))
		defer cancel()
		return sumOnes(ctx, g, 10)
	},
	// Rank 0 launches the call last. If it froze earlier, rank 1 might never get its permission to launch.
	"closed while running": func(ctx context.Context, g *nccl.Group, _ *gpu.Engine) error {
		v, err := g.Alloc(10)
		if err == nil {
			_, err = g.AllReduce(ctx, v)
		}
		launched := strings.TrimPrefix(os.Getenv("INIT_METHOD"), "file://") + ".launched"
		if g.Rank() == 1 {
			return errors.Join(err, g.Launch(), os.WriteFile(launched, nil, 0o666))
		}
		for tick := time.Tick(time.Millisecond); ctx.Err() == nil && os.Remove(launched) != nil; {
			<-tick
		}
		return errors.Join(err, g.Launch())
	},
	// Rank 1's GPU hangs before an all-reduce. The rank then frees memory, as a program's deferred calls do.
	"hung GPU": func(ctx context.Context, g *nccl.Group, e *gpu.Engine) error {
		pool := pinned.NewPool(e.Device, pinned.PoolConfig{})
		defer pool.Close()
		slab, err := pool.Get(10)
		if err != nil {
			return err
		}
		pool.Put(slab)
		v, err := g.Alloc(10)
		if err := errors.Join(err, sumOnes(ctx, g, 10), hangGPU(g, e)); err != nil {
			return err
		}
		wait, err := g.AllReduce(ctx, v)
		if err != nil {
			return err
		}
		return wait()
	},
	// Rank 1 waits for its hung GPU, and so never reaches the all-reduce.
	"hung read": func(ctx context.Context, g *nccl.Group, e *gpu.Engine) error {
		if err := hangGPU(g, e); err != nil {
			return err
		}
		return sumOnes(ctx, g, 10)
	},
	"hung at the end": func(_ context.Context, g *nccl.Group, e *gpu.Engine) error { return hangGPU(g, e) },
	"busy at the end": func(_ context.Context, _ *nccl.Group, e *gpu.Engine) error {
		return e.Device.Do(func(t *cuda.Thread) error { return t.Pause(t.Compute(), 12*time.Second) })
	},
	// Rank 0 calls Close only after rank 1 has exited.
	"late rank 0": func(ctx context.Context, g *nccl.Group, _ *gpu.Engine) error {
		if g.Rank() == 0 {
			<-ctx.Done()
		}
		return nil
	},
}

// hangGPU keeps the GPU of rank 1 busy for longer than any test runs.
func hangGPU(g *nccl.Group, e *gpu.Engine) error {
	if g.Rank() != 1 {
		return nil
	}
	return e.Device.Do(func(t *cuda.Thread) error { return t.Pause(t.Compute(), 10*time.Minute) })
}

// sumOnes all-reduces a buffer of each length, and checks the sums.
func sumOnes(ctx context.Context, g *nccl.Group, lengths ...int) error {
	for _, n := range lengths {
		values := slices.Repeat([]float32{1}, n)
		v, err := g.Alloc(n)
		if err == nil {
			err = v.Write(values)
		}
		if err != nil {
			return err
		}
		wait, err := g.AllReduce(ctx, v)
		if err == nil {
			err = wait()
		}
		if err == nil {
			err = v.Read(values)
		}
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(values, func(x float32) bool { return x != float32(g.Size()) }); i >= 0 {
			return fmt.Errorf("sum %d of %d is %v, want %d", i, n, values[i], g.Size())
		}
	}
	return nil
}

// A rank exits, and says why, if another rank is frozen or a GPU is hung. A rank that is only connecting is no failure.
func TestHungJobEnds(t *testing.T) {
	requireSimulatedGPUs(t)
	freezeAt := func(call string) string { return "1:SIM_NCCL_FAIL=" + call + "=-19" }
	const unfinished = "all-reduce of 10 values (call 2) did not finish within 4s"
	// The cases mostly wait for timeouts, so they all run at once, whatever the number of cores.
	var cases sync.WaitGroup
	defer cases.Wait()
	for _, c := range []struct {
		name, program string
		env           []string
		want          map[int][]string // for each rank that must exit: the parts of its output in order, or nil for no output
	}{
		{"the abort waits for a frozen rank", "two sizes", []string{"LOG=1", freezeAt("ncclAllReduce@2")}, map[int][]string{0: {
			"aborting NCCL: nccl: all-reduce of 100000 values (call 2) did not finish within 4s",
			"ncclCommAbort: NCCL did not return within 5s", "(call 2) did not finish within 4s",
		}}},
		{"the destroy waits for a frozen rank", "two sizes", []string{freezeAt("ncclCommDestroy@1")},
			map[int][]string{0: {"ncclCommDestroy: NCCL did not shut down within 5s"}}},
		// A rank lists its leaks, here those of the communicator, only if it has no error.
		{"the destroy waits for a busy rank 0", "late rank 0", []string{"TIMEOUT=0", "LOG=1"},
			map[int][]string{1: {"rank 1 continues without waiting for NCCL", "left behind"}}},
		{"a context ends the wait for a frozen rank", "canceled", []string{"TIMEOUT=0", "SIM_NCCL_WAIT_FOR_PEERS=0", freezeAt("ncclAllReduce@2")},
			map[int][]string{0: {"the program gave up"}}},
		{"Close waits for a frozen rank", "closed while running", []string{"TIMEOUT=0", "SIM_NCCL_WAIT_FOR_PEERS=0", "0:SIM_NCCL_FAIL=ncclAllReduce@1=-19"},
			map[int][]string{1: {"still running 10s after rank 1 closed the process group"}}},
		{"a GPU hangs before a collective", "hung GPU", nil, map[int][]string{0: {unfinished}, 1: {unfinished}}},
		{"a GPU hangs in a copy", "hung read", nil,
			map[int][]string{0: {"rank 1 has not arrived within 4s"}, 1: {"GPU 1 was abandoned", "rank 1 has not arrived within 4s"}}},
		{"a GPU hangs at the end", "hung at the end", nil, map[int][]string{0: nil, 1: {"within 10s after the process group was closed"}}},
		{"a GPU is busy at the end", "busy at the end", []string{"TIMEOUT=40s"}, map[int][]string{0: nil, 1: nil}},
		{"a GPU is busy at the end, without a timeout", "busy at the end", []string{"TIMEOUT=0"}, map[int][]string{0: nil, 1: nil}},
		{"all ranks connect again", "two sizes", []string{"SIM_NCCL_RECONNECT_MS=6500"}, map[int][]string{0: nil, 1: nil}},
		{"one rank connects again", "two sizes", []string{"1:SIM_NCCL_RECONNECT_MS=6500"}, map[int][]string{0: nil, 1: nil}},
		{"one rank connects again before its next call", "overlapping", []string{"1:SIM_NCCL_RECONNECT_MS=6500"}, map[int][]string{0: nil, 1: nil}},
		{"a rank freezes before its next call", "overlapping", []string{freezeAt("ncclAllReduce@2")},
			map[int][]string{0: {"rank 1 has not arrived within 4s"}}},
		{"connecting never ends", "two sizes", []string{"START_TIMEOUT=6s", "SIM_NCCL_RECONNECT_MS=600000"},
			map[int][]string{0: {"(call 2): NCCL did not start the operation within 6s"}}},
	} {
		cases.Go(func() {
			t.Run(c.name, func(t *testing.T) {
				env := append([]string{"TIMEOUT=4s", "START_TIMEOUT=5m", "SIM_NCCL_WAIT_FOR_PEERS=1"}, c.env...)
				began := time.Now()
				outputs := runRanks(t, 2, c.program, env, slices.Collect(maps.Keys(c.want))...)
				if d := time.Since(began); d > 45*time.Second {
					t.Errorf("the ranks took %v to exit, want at most 45s", d)
				}
				for rank, parts := range c.want {
					checkOutputInOrder(t, rank, outputs[rank], parts)
				}
			})
		})
	}
}

// checkOutputInOrder checks that output contains the parts in order, or is empty if parts is nil.
func checkOutputInOrder(t *testing.T, rank int, output string, parts []string) {
	t.Helper()
	if parts == nil && output != "" {
		t.Errorf("rank %d printed %q, want nothing", rank, output)
	}
	rest := output
	for _, part := range parts {
		var found bool
		if _, rest, found = strings.Cut(rest, part); !found {
			t.Errorf("rank %d printed %q, want these parts in order: %q", rank, output, parts)
			return
		}
	}
}

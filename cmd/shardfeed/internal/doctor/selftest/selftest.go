// Package selftest checks that a rank's GPU copies, computes and communicates correctly.
// It compares each result with the CPU's.
package selftest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

const (
	transferBytes = 16 << 20 // of a copy and of a large all-reduce
	rounds        = 3        // the fastest counts, since the first also sets things up
)

// Result is the outcome of one check.
type Result struct {
	Name   string
	Shared bool               // all ranks take part in the check
	Found  string             // describes the check and the measured speed
	Speeds map[string]float64 // the figures of Found, for scripts
	Err    error
}

// tester has what the checks of one rank share.
type tester struct {
	engine *gpu.Engine
	group  trainer.Group
	host   []byte     // transferBytes of pinned memory
	device pinned.Mem // transferBytes on the GPU
}

// Run checks this rank's GPU, first alone and then with the other ranks, and reports each
// result. It goes on after a failed check, so that the other ranks can finish theirs. It
// returns an error only if the GPU or the group can't be opened or closed.
func Run(ctx context.Context, world rendezvous.World, report func(Result)) (err error) {
	info, err := gpu.Choose(world.LocalRank)
	if err != nil {
		return err
	}
	var t tester
	if t.engine, err = gpu.Open(info.Ordinal); err != nil {
		return err
	}
	defer cli.Closing(&err, t.engine.Close)
	report(Result{Name: "device", Found: fmt.Sprintf("GPU %d: %s, %s", info.Ordinal, info.Name, info.UUID)})
	if err := t.engine.Grow(&t.device, transferBytes); err != nil {
		return err
	}
	var host pinned.Mem
	if err := t.engine.GrowHost(&host, transferBytes); err != nil {
		return err
	}
	t.host = host.Bytes

	run := func(name string, check func(context.Context, *Result) error) {
		ctx, cancel := context.WithTimeoutCause(ctx, 5*time.Minute, errors.New("the test timed out after 5 minutes; a GPU or interconnect may be unresponsive"))
		defer cancel()
		r := Result{Name: name, Shared: t.group != nil}
		r.Err = check(ctx, &r)
		if r.Shared {
			r.Err = t.agree(ctx, r.Err)
		}
		report(r)
	}
	run("copy", t.checkCopy)
	run("overlap", t.checkOverlap)
	run("kernels", t.checkKernels)
	limits := nccl.Config{Timeout: time.Minute, StartTimeout: 5 * time.Minute} // only these end an all-reduce that hangs on the GPU
	if t.group, err = limits.Join(ctx, world, t.engine); err != nil {
		return err
	}
	if world.Size > 1 {
		run("all-reduce", t.checkAllReduce)
	}
	run("training", t.checkTraining)
	return t.group.Close()
}

// agree returns this rank's error, or else the first of another rank. A sum may be wrong on
// only one of them.
func (t *tester) agree(ctx context.Context, mine error) error {
	var text []byte
	if mine != nil {
		text = []byte(mine.Error())
	}
	all, err := t.group.AllGather(ctx, text)
	for rank, text := range all {
		if len(text) > 0 && err == nil {
			err = fmt.Errorf("on rank %d: %s", rank, text)
		}
	}
	return cmp.Or(mine, err)
}

// upload copies src to t.device as a Feeder does, and waits for the copy.
func (t *tester) upload(ctx context.Context, src []byte) error {
	fence, err := t.engine.Device.Copy(t.device, src)
	if err != nil {
		return err
	}
	return fence.Wait(ctx)
}

// checkCopy sends random bytes to the GPU and back.
func (t *tester) checkCopy(ctx context.Context, r *Result) error {
	random := rand.NewChaCha8([32]byte{})
	want := make([]byte, transferBytes)
	speed := 0.0
	for range rounds {
		random.Read(want)
		copy(t.host, want)
		start := time.Now()
		if err := t.upload(ctx, t.host); err != nil {
			return err
		}
		speed = max(speed, transferBytes/time.Since(start).Seconds())
		clear(t.host)
		err := t.engine.Device.Await(ctx, func(thread *cuda.Thread) (*cuda.Event, error) {
			if err := thread.CopyOut(thread.Copies(), t.host, t.device.Addr); err != nil {
				return nil, err
			}
			return thread.Record(thread.Copies())
		})
		if err != nil {
			return err
		}
		if !bytes.Equal(t.host, want) {
			return errors.New("data was corrupted while being copied to the GPU and back; " +
				"check for memory and PCIe errors with nvidia-smi -q")
		}
	}
	r.Found = fmt.Sprintf("%.1f GB/s from pinned memory", speed/1e9)
	r.Speeds = map[string]float64{"bytes_per_second": speed}
	return nil
}

// checkOverlap blocks the compute stream, and expects a copy to end meanwhile. A busy host
// may miss a short pause, so longer ones follow.
func (t *tester) checkOverlap(ctx context.Context, r *Result) error {
	device := t.engine.Device
	for _, pause := range []time.Duration{50 * time.Millisecond, 2 * time.Second} {
		start := time.Now()
		err := device.Do(func(thread *cuda.Thread) error { return thread.Pause(thread.Compute(), pause) })
		if err == nil {
			err = t.upload(ctx, t.host[:1<<20])
		}
		elapsed := time.Since(start)
		if err := errors.Join(err, device.Sync(ctx)); err != nil {
			return err
		}
		if elapsed < pause {
			r.Found = "copies run while the compute stream is busy"
			return nil
		}
	}
	return errors.New("copies to the GPU do not overlap with computation; " +
		"unset CUDA_LAUNCH_BLOCKING and CUDA_DEVICE_MAX_CONNECTIONS, and detach any profiler")
}

// checkAllReduce sums a short and a long vector, since NCCL chooses its protocol by size.
func (t *tester) checkAllReduce(ctx context.Context, r *Result) error {
	small, smallErr := t.timeAllReduce(ctx, 1024)
	large, largeErr := t.timeAllReduce(ctx, transferBytes/4)
	if err := cmp.Or(smallErr, largeErr); err != nil {
		return err
	}
	speed := transferBytes / large.Seconds()
	r.Found = fmt.Sprintf("%d GPUs sum %d MiB at %.2f GB/s, and 4 KiB in %v", t.group.Size(), transferBytes>>20, speed/1e9, small.Round(time.Microsecond))
	r.Speeds = map[string]float64{"bytes_per_second": speed, "latency_seconds": small.Seconds()}
	return nil
}

// timeAllReduce sums n values of each rank, and returns the shortest time. The values are
// small whole numbers, so their sum is exact in any order.
func (t *tester) timeAllReduce(ctx context.Context, n int) (time.Duration, error) {
	vector, err := t.group.Alloc(n)
	if err != nil {
		return 0, err
	}
	size := t.group.Size()
	mine := make([]float32, n)
	want := make([]float32, n)
	for i := range n {
		mine[i] = float32(i%1021 + t.group.Rank())
		want[i] = float32(i%1021*size + size*(size-1)/2)
	}
	best := time.Duration(math.MaxInt64)
	var wrong error
	for range rounds {
		if err := vector.Write(mine); err != nil {
			return 0, err
		}
		// The barrier keeps the other ranks' preparation out of the time.
		if _, err := t.group.AllGather(ctx, nil); err != nil {
			return 0, err
		}
		start := time.Now()
		wait, err := t.group.AllReduce(ctx, vector)
		if err == nil {
			err = wait()
		}
		if err != nil {
			return 0, err
		}
		best = min(best, time.Since(start))
		// The other ranks may have the right sum, and wait for this one in the next round.
		if err := compare(vector, want, 0); err != nil {
			wrong = fmt.Errorf("all-reduce returned an incorrect sum: %w; run with NCCL_DEBUG=INFO, and try NCCL_P2P_DISABLE=1", err)
		}
	}
	return best, wrong
}

// compare returns an error that names the first value that isn't near the CPU's.
func compare(values trainer.Floats, want []float32, tolerance float64) error {
	got := make([]float32, len(want))
	if err := values.Read(got); err != nil {
		return err
	}
	for i := range got {
		if !near(float64(got[i]), float64(want[i]), tolerance) {
			return fmt.Errorf("mismatch at index %d: got %v on the GPU, but %v on the CPU", i, got[i], want[i])
		}
	}
	return nil
}

// near reports whether got is within a tolerance of want. It is false for a NaN.
func near(got, want, tolerance float64) bool {
	return math.Abs(got-want) <= tolerance*(1+math.Abs(want))
}

package nccl

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl/internal/comm"
	"github.com/shardfeed/shardfeed/trainer/internal/agreement"
	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

// pendingCall tracks a collective operation that is in flight on the GPU.
type pendingCall struct {
	name   string
	limit  time.Duration  // applies separately to starting and to finishing; 0 means no timeout
	values trainer.Floats // buffer to all-reduce or broadcast
	ready  *cuda.Event    // completes when the input has been computed; nil for an all-gather
	end    *cuda.Event
	done   chan struct{} // closed when the operation has finished and err is set
	err    error
}

// AllReduce starts replacing v with its sum over all ranks, after all previously queued computation. v must come from
// Alloc, and must not be used until wait returns, which happens when the GPU has finished. NCCL chooses the order of
// the additions, but the result is bitwise identical on all ranks.
func (g *Group) AllReduce(ctx context.Context, v trainer.Floats) (wait func() error, err error) {
	return g.begin(ctx, collective.Op{Kind: collective.AllReduce}, v)
}

// Broadcast replaces v with the values from rank root. v must come from Alloc.
func (g *Group) Broadcast(ctx context.Context, v trainer.Floats, root int) error {
	if err := g.ranks.CheckRoot(root); err != nil {
		return err
	}
	wait, err := g.begin(ctx, collective.Op{Kind: collective.Broadcast, Root: uint32(root)}, v)
	if err != nil {
		return err
	}
	return wait()
}

// startCollective starts the all-reduce or broadcast op on the GPU buffer v. The returned function blocks until the
// GPU has finished the operation.
func (g *Group) begin(ctx context.Context, op collective.Op, v trainer.Floats) (wait func() error, err error) {
	op.Length = uint64(v.Len())
	if op.Offset, err = g.ranks.Offset(v); err != nil {
		return nil, err
	}
	var ready *cuda.Event // completes when the previously queued computation has finished
	if g.comm != nil && v.Len() > 0 {
		err := g.e.Device.Do(func(t *cuda.Thread) (err error) {
			ready, err = t.RecordTime(t.Compute())
			return err
		})
		if err != nil {
			return nil, err
		}
		g.mu.Lock()
		g.ready[ready] = true
		g.mu.Unlock()
	}
	var f *pendingCall // nil if the GPU has no work
	n, err := g.ranks.Start(&agreement.Call{Ctx: ctx, Op: op, Perform: func(number uint64) error {
		if ready == nil {
			return nil
		}
		f = &pendingCall{values: v, ready: ready}
		return g.perform(op, number, f, func() error { return g.launch(ctx, op, f) })
	}})
	if err != nil {
		g.release(ready)
		return nil, err
	}
	return func() error {
		if err := g.ranks.Wait(n); err != nil || f == nil {
			return err
		}
		<-f.done
		return f.err
	}, nil
}

// releaseEvent releases a CUDA event that startCollective recorded, and stops tracking it.
func (g *Group) release(ready *cuda.Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.ready, ready)
	ready.Release()
}

// dispatch calls launch, which must submit op to NCCL and record call.end, and then hands call to the watch
// goroutine. seq is the call's sequence number, for error messages. If launch fails, the group is aborted.
func (g *Group) perform(op collective.Op, number uint64, f *pendingCall, launch func() error) error {
	f.name = fmt.Sprintf("%v (call %d)", op, number)
	f.done = make(chan struct{})
	f.limit = g.cfg.Timeout
	if f.limit > 0 && !g.connected[op.Kind] {
		f.limit = max(f.limit, g.cfg.StartTimeout)
	}
	g.connected[op.Kind] = true
	if err := launch(); err != nil {
		f.end.Release()
		err = fmt.Errorf("nccl: %s: %w", f.name, g.explain(err))
		g.ranks.Tell(err)
		return err
	}
	g.last = f
	g.pending <- f
	return nil
}

// launch queues an all-reduce or a broadcast on the group's CUDA stream, and records its completion event in
// call.end.
func (g *Group) launch(ctx context.Context, op collective.Op, f *pendingCall) error {
	v := f.values
	n, narrow := v.Len(), g.cfg.BFloat16 && op.Kind != collective.Broadcast
	if narrow && g.sent.Len < 2*n {
		if g.last != nil {
			<-g.last.done // the previous call may be using the buffers that Grow replaces
		}
		if err := cmp.Or(g.e.Grow(&g.sent, 2*n), g.e.Grow(&g.got, 2*n)); err != nil {
			return err
		}
	}
	queue := func(t *cuda.Thread) error {
		if err := t.Join(g.stream, f.ready); err != nil {
			return err
		}
		if narrow {
			if err := g.e.Kernels().Launch(t, g.stream, "to_bf16", n, g.sent.Addr, v.Addr(), g.overflows.Addr()); err != nil {
				return err
			}
		}
		return g.comm.Queue(func() error {
			switch {
			case op.Kind == collective.Broadcast:
				return g.comm.Broadcast(v.Addr(), n, int(op.Root), g.stream)
			case narrow:
				return g.comm.AllReduce(g.sent.Addr, g.got.Addr, n, comm.BFloat16, g.stream)
			}
			return g.comm.AllReduce(v.Addr(), v.Addr(), n, comm.Float32, g.stream)
		})
	}
	return g.submit(ctx, f, queue, func(t *cuda.Thread) (err error) {
		if narrow {
			if err := g.e.Kernels().Launch(t, g.stream, "from_bf16", n, v.Addr(), g.got.Addr, g.sent.Addr, g.overflows.Addr()); err != nil {
				return err
			}
		}
		f.end, err = t.RecordTime(g.stream)
		return err
	})
}

// submit calls enqueue to pass a collective operation to NCCL, waits until NCCL has placed it on the CUDA stream, and
// then calls onStarted. Both callbacks run on the device's thread, usually within a single Device.Do call.
func (g *Group) submit(ctx context.Context, f *pendingCall, queue, after func(*cuda.Thread) error) error {
	started := false
	err := g.e.Device.Do(func(t *cuda.Thread) (err error) {
		if err = queue(t); err != nil {
			return err
		}
		if started, err = g.comm.Started(f.name); !started {
			return err
		}
		return after(t)
	})
	if started || err != nil {
		return err
	}
	if err := g.settle(ctx, f); err != nil {
		return err
	}
	return g.e.Device.Do(after)
}

// waitForStart waits until NCCL has placed call on the CUDA stream. The first collective operation can take minutes
// to start, because NCCL connects the GPUs at that point.
func (g *Group) settle(ctx context.Context, f *pendingCall) error {
	ctx, cancel := g.settling(ctx)
	defer cancel()
	if f.limit > 0 {
		ctx, cancel = within(ctx, f.limit, "the collective operation did not start")
		defer cancel()
	}
	return g.comm.Settle(ctx, f.name)
}

// Overflows returns the number of finite values on this rank that overflowed to infinity because they were sent as
// bfloat16, either during rounding or during summation. It waits for the collective operations running on the GPU.
func (g *Group) Overflows(ctx context.Context) (int, error) {
	if g.overflows.Len() == 0 {
		return 0, nil
	}
	err := g.e.Device.Await(ctx, func(t *cuda.Thread) (*cuda.Event, error) { return t.Record(g.stream) })
	var count [1]float32 // holds the bits of an int32
	if err == nil {
		err = g.overflows.Read(count[:])
	}
	if err != nil {
		return 0, fmt.Errorf("nccl: %w", err)
	}
	return int(math.Float32bits(count[0])), nil
}

// abortGracePeriod is how long an in-flight collective operation may keep running after the group has failed. It can
// still succeed if it has already received all data from the other ranks.
const grace = 200 * time.Millisecond

// watch waits for each collective operation in g.pending in turn, and signals its completion. If the group fails, it
// aborts the NCCL communicator.
func (g *Group) watch() {
	defer close(g.watched)
	for f := range g.pending {
		f.err = g.await(f)
		if f.err == nil && f.ready != nil {
			f.err = g.measure(f)
			g.ranks.Tell(f.err)
		}
		f.end.Release()
		close(f.done)
	}
	if g.comm != nil && !g.ranks.Intact() {
		g.comm.Abort()
	}
}

// waitForCompletion waits for call to finish on the GPU, while polling for NCCL errors and enforcing the timeout. All
// earlier calls must have finished.
func (g *Group) await(f *pendingCall) error {
	begin := time.Now()
	ended := make(chan error, 1)
	go func() { ended <- g.e.Device.Wait(context.Background(), f.end) }()
	poll := time.NewTicker(50 * time.Millisecond)
	defer poll.Stop()
	failed := g.ranks.Failed()
	var over <-chan time.Time
	for {
		select {
		case err := <-ended:
			if err != nil {
				err = fmt.Errorf("nccl: %s: %w", f.name, err)
				g.ranks.Tell(err)
			} else if g.comm.Gone() {
				err = g.ranks.Err() // the results of an aborted operation are invalid
			}
			return err
		case <-failed:
			failed, over = nil, time.After(grace)
		case <-over:
			g.comm.Abort()
			<-ended
			return g.ranks.Err()
		case <-poll.C:
			if _, err := g.comm.Busy(f.name); err != nil {
				g.ranks.Tell(g.explain(err))
			} else if f.limit > 0 && time.Since(begin) > f.limit {
				g.ranks.Tell(fmt.Errorf("nccl: %s did not finish within %v even though all ranks started it (%w); "+
					"a GPU or a link between GPUs may be hung; try setting NCCL_P2P_DISABLE=1 to disable peer-to-peer transfers",
					f.name, f.limit, context.DeadlineExceeded))
			}
		}
	}
}

// span holds the start and end times of a collective operation, measured with the GPU's clock.
type span struct{ started, ended time.Time }

// DeviceTimes returns the timing of the last collective operation on v: when the GPU finished computing v, and when
// the operation ended. Call it after waiting for the operation. The times come from the GPU's clock, so only their
// differences are meaningful. They are zero if the GPU had no work, as with a single rank. A trainer.DDP uses them
// for its Stats.
func (g *Group) DeviceTimes(v trainer.Floats) (started, ended time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.spans[v.Addr()]
	return s.started, s.ended
}

// recordTiming stores the start and end times of a finished call in g.spans. It measures them relative to the
// previous call, because the CUDA driver reports elapsed time as a float32, which is too imprecise over a whole run.
func (g *Group) measure(f *pendingCall) error {
	var took time.Duration
	gap, err := g.e.Device.Elapsed(cmp.Or(g.mark, f.ready), f.ready)
	if err == nil {
		took, err = g.e.Device.Elapsed(f.ready, f.end)
	}
	if err != nil {
		return fmt.Errorf("nccl: %s: %w", f.name, err)
	}
	g.release(g.mark)
	g.mark = f.ready
	g.markTime = g.markTime.Add(gap)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.spans[f.values.Addr()] = span{g.markTime, g.markTime.Add(took)}
	return nil
}

package nccl

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl/internal/comm"
	"github.com/shardfeed/shardfeed/trainer/internal/agreement"
	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

// pendingCall tracks a collective operation that is in flight on the GPU.
type pendingCall struct {
	name    string
	seq     uint64         // sequence number, the same on all ranks
	timeout time.Duration  // how long the operation may run once it has started; 0 means no timeout
	values  trainer.Floats // buffer to all-reduce or broadcast
	ready   *cuda.Event    // completes when the input has been computed; nil for an all-gather
	end     *cuda.Event
	done    chan struct{} // closed when the operation has finished and err is set
	err     error

	isStatistics bool // whether values are float64, for whose sum the compute stream waits

	// These fields are used only by a step; see step.go.
	parts  []*pendingCall // the collectives that have been queued; guarded by Group.mu until queued is closed
	queued chan struct{}  // closed when parts and end are final; end stays nil if the GPU has failed

	hasSlowStart atomic.Bool // whether NCCL has been slow to start the operation on some rank
}

// AllReduce starts replacing v with its sum over all ranks, after all previously queued computation. v must come from
// Alloc, and must not be used until wait returns, which happens when the GPU has finished. NCCL chooses the order of
// the additions, but the result is bitwise identical on all ranks.
func (g *Group) AllReduce(ctx context.Context, v trainer.Floats) (wait func() error, err error) {
	return g.startCollective(ctx, collective.Op{Kind: collective.AllReduce}, v)
}

// Launch blocks until all ranks have made the calls that this rank has started, and those calls are queued on the GPU.
// It does not wait for them to finish. Without Launch, an all-reduce is queued only once its wait function is called.
// A trainer.DDP calls it for the last all-reduce of an update.
func (g *Group) Launch() error { return g.ranks.WaitForAll() }

// Broadcast replaces v with the values from rank root. v must come from Alloc.
func (g *Group) Broadcast(ctx context.Context, v trainer.Floats, root int) error {
	if err := g.ranks.CheckRoot(root); err != nil {
		return err
	}
	wait, err := g.startCollective(ctx, collective.Op{Kind: collective.Broadcast, Root: uint32(root)}, v)
	if err != nil {
		return err
	}
	return wait()
}

// startCollective starts the all-reduce or broadcast op on the GPU buffer v. The returned function blocks until the
// GPU has finished the operation.
func (g *Group) startCollective(ctx context.Context, op collective.Op, v trainer.Floats) (wait func() error, err error) {
	op.Length = uint64(v.Len())
	if op.Offset, err = g.ranks.Offset(v); err != nil {
		return nil, err
	}
	var ready *cuda.Event // completes when the previously queued computation has finished
	if g.comm != nil && v.Len() > 0 {
		if ready, err = g.recordReady(); err != nil {
			return nil, err
		}
	}
	var call *pendingCall // nil if the GPU has no work
	n, err := g.ranks.Start(&agreement.Call{Ctx: ctx, Op: op, Perform: func(seq uint64) error {
		if ready == nil {
			return nil
		}
		call = &pendingCall{values: v, ready: ready}
		return g.dispatch(op, seq, call, func() error { return g.launch(ctx, op, call) })
	}})
	if err != nil {
		g.releaseEvent(ready)
		return nil, err
	}
	return func() error {
		if err := g.ranks.Wait(n); err != nil || call == nil {
			return err
		}
		return g.waitForResult(ctx, call)
	}, nil
}

// cancelGracePeriod is how long an all-reduce or broadcast that is running on the GPU may continue after its context
// is done. It usually finishes, which keeps the group usable.
const cancelGracePeriod = 5 * time.Second

// waitForResult waits for call, which has been dispatched, and returns its error. It aborts the group if call is still
// running cancelGracePeriod after ctx is done.
func (g *Group) waitForResult(ctx context.Context, call *pendingCall) error {
	select {
	case <-call.done:
		return call.err
	case <-ctx.Done():
	}
	select {
	case <-call.done:
	case <-time.After(cancelGracePeriod):
		g.ranks.Abort(fmt.Errorf("nccl: %s: %w", call.name, context.Cause(ctx))) // this also aborts the call
		<-call.done
	}
	return call.err
}

// recordReady records an event after the queued computation. Close releases it, unless releaseEvent does.
func (g *Group) recordReady() (ready *cuda.Event, err error) {
	err = g.e.Device.Queue(func(t *cuda.Thread) (err error) {
		ready, err = t.RecordTime(t.Compute())
		return err
	})
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.readyEvents[ready] = true
	return ready, nil
}

// releaseEvent releases a CUDA event that recordReady recorded, and stops tracking it.
func (g *Group) releaseEvent(ready *cuda.Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.readyEvents, ready)
	ready.Release()
}

// dispatch calls launch, which must submit op to NCCL and record call.end, and then hands call to the watch
// goroutine. seq is the call's sequence number, for error messages. If launch fails, the group is aborted.
func (g *Group) dispatch(op collective.Op, seq uint64, call *pendingCall, launch func() error) error {
	call.name = fmt.Sprintf("%v (call %d)", op, seq)
	call.seq = seq
	call.done = make(chan struct{})
	call.timeout = g.cfg.Timeout
	if !g.connected[op.Kind] {
		call.timeout = g.connectTimeout()
	}
	g.connected[op.Kind] = true
	if err := launch(); err != nil {
		return g.failLaunch(call, err)
	}
	g.lastCall = call
	g.pending <- call
	return nil
}

// failLaunch aborts the group, because call could not be queued, and returns the error.
func (g *Group) failLaunch(call *pendingCall, err error) error {
	call.end.Release()
	err = fmt.Errorf("nccl: %s: %w", call.name, g.explainError(err))
	g.ranks.Abort(err)
	return err
}

// growBFloat16Buffers makes space for n values, if the group sends gradients as bfloat16.
func (g *Group) growBFloat16Buffers(n int) error {
	if !g.cfg.BFloat16 || g.sendBuf.Len >= 2*n {
		return nil
	}
	if g.lastCall != nil {
		<-g.lastCall.done // the previous call may be using the buffers that Grow replaces
	}
	return cmp.Or(g.e.Grow(&g.sendBuf, 2*n), g.e.Grow(&g.recvBuf, 2*n))
}

// launch queues an all-reduce or a broadcast on the group's CUDA stream, and records its completion event in
// call.end.
func (g *Group) launch(ctx context.Context, op collective.Op, call *pendingCall) error {
	v := call.values
	isGradients := op.Kind == collective.AllReduce && !call.isStatistics
	n, useBFloat16 := v.Len(), g.cfg.BFloat16 && isGradients
	if useBFloat16 {
		if err := g.growBFloat16Buffers(n); err != nil {
			return err
		}
	}
	queue := func(t *cuda.Thread) error {
		if err := t.Join(g.stream, call.ready); err != nil {
			return err
		}
		if useBFloat16 {
			if err := g.e.Kernels().LaunchFlat(t, g.stream, "to_bf16", n, g.sendBuf.Addr, v.Addr(), g.overflows.Addr()); err != nil {
				return err
			}
		}
		return g.comm.Queue(func() error {
			switch {
			case op.Kind == collective.Broadcast:
				return g.comm.Broadcast(v.Addr(), n, int(op.Root), g.stream)
			case call.isStatistics:
				return g.comm.AllReduce(v.Addr(), v.Addr(), n, comm.Float64, g.stream)
			case useBFloat16:
				return g.comm.AllReduce(g.sendBuf.Addr, g.recvBuf.Addr, n, comm.BFloat16, g.stream)
			}
			return g.comm.AllReduce(v.Addr(), v.Addr(), n, comm.Float32, g.stream)
		})
	}
	return g.submit(ctx, call, queue, func(t *cuda.Thread) (err error) {
		if useBFloat16 {
			if err := g.e.Kernels().LaunchFlat(t, g.stream, "from_bf16", n, v.Addr(), g.recvBuf.Addr, g.sendBuf.Addr, g.overflows.Addr()); err != nil {
				return err
			}
		}
		if call.end, err = t.RecordTime(g.stream); err == nil && call.isStatistics {
			err = t.Join(t.Compute(), call.end)
		}
		return err
	})
}

// submit calls enqueue to pass a collective operation to NCCL, waits until NCCL has placed it on the CUDA stream, and
// then calls onStarted. Both callbacks run on the device's thread, usually within a single Device.Do call.
func (g *Group) submit(ctx context.Context, call *pendingCall, enqueue, onStarted func(*cuda.Thread) error) error {
	started := false
	err := g.e.Device.Do(func(t *cuda.Thread) (err error) {
		if err = enqueue(t); err != nil {
			return err
		}
		if started, err = g.comm.Started(call.name); !started {
			return err
		}
		return onStarted(t)
	})
	if started || err != nil {
		return err
	}
	if err := g.waitForStart(ctx, call); err != nil {
		return err
	}
	return g.e.Device.Do(onStarted)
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
const abortGracePeriod = 200 * time.Millisecond

// watch waits for each collective operation in g.pending in turn, and signals its completion.
func (g *Group) watch() {
	defer close(g.watchDone)
	for call := range g.pending {
		g.setRunning(call)
		call.err = g.waitForCompletion(call)
		g.setRunning(nil)
		for _, c := range append(call.parts, call) {
			switch {
			case c.isStatistics:
				g.releaseEvent(c.ready)
			case call.err == nil && c.ready != nil:
				call.err = g.recordTiming(c)
				g.ranks.Abort(call.err)
			}
			c.end.Release()
		}
		close(call.done)
	}
}

// waitForEnd waits until the GPU has reached call.end.
func (g *Group) waitForEnd(call *pendingCall) error {
	if call.queued != nil {
		<-call.queued
	}
	if call.end == nil {
		return errBroken
	}
	return g.e.Device.Wait(context.Background(), call.end)
}

// waitForCompletion waits for call to finish on the GPU, while polling for NCCL errors and enforcing the timeout. All
// earlier calls must have finished.
func (g *Group) waitForCompletion(call *pendingCall) error {
	s := stall{since: time.Now()}
	defer g.listenForSlowStart(call)()
	ended := make(chan error, 1)
	go func() { ended <- g.waitForEnd(call) }()
	poll := time.NewTicker(50 * time.Millisecond)
	defer poll.Stop()
	failed := g.ranks.Failed()
	var graceExpired <-chan time.Time
	for {
		select {
		case err := <-ended:
			if err != nil {
				g.ranks.Abort(fmt.Errorf("nccl: %s: %w", call.name, err))
			}
			if err != nil || g.comm.IsAborted() { // the results of an aborted operation are invalid
				return g.ranks.Err()
			}
			return nil
		case <-failed:
			failed, graceExpired = nil, time.After(abortGracePeriod)
		case <-graceExpired:
			_ = g.abortNCCL() // Close returns the same error
			<-ended           // if the GPU is hung, handleFailure ends this wait
			return g.ranks.Err()
		case <-poll.C:
			g.ranks.Abort(g.checkProgress(call, &s))
		}
	}
}

// checkProgress returns an error if NCCL has failed, or if call has timed out.
func (g *Group) checkProgress(call *pendingCall, s *stall) error {
	if _, err := g.comm.Busy(call.name); err != nil {
		return g.explainError(err)
	}
	if call.queued != nil {
		if err := g.checkStep(call, s); err != nil {
			return err
		}
	}
	timeout := call.timeout
	if call.hasSlowStart.Load() {
		timeout = g.connectTimeout()
	}
	if timeout == 0 || time.Since(s.since) <= timeout+headStart {
		return nil
	}
	return fmt.Errorf("nccl: %s did not finish within %v even though all ranks started it (%w); "+
		"a rank, a GPU or a link between GPUs may be hung; try setting NCCL_P2P_DISABLE=1 to disable peer-to-peer transfers",
		call.name, timeout, context.DeadlineExceeded)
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
func (g *Group) recordTiming(call *pendingCall) error {
	var took time.Duration
	gap, err := g.e.Device.Elapsed(cmp.Or(g.prevStart, call.ready), call.ready)
	if err == nil {
		took, err = g.e.Device.Elapsed(call.ready, call.end)
	}
	if err != nil {
		return fmt.Errorf("nccl: %s: %w", call.name, err)
	}
	g.releaseEvent(g.prevStart)
	g.prevStart = call.ready
	g.prevStartTime = g.prevStartTime.Add(gap)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.spans[call.values.Addr()] = span{g.prevStartTime, g.prevStartTime.Add(took)}
	return nil
}

package local

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/collective"
	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/arena"
	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/barrier"
)

// Group is one rank's handle on a [trainer.Group] in host memory. It may be used from several goroutines, provided
// that the same calls start in the same order on all ranks.
//
// A call waits until all ranks have made it. The group fails if:
//
//   - a call's context is done, or [Config.Timeout] expires, before all ranks have made the call;
//   - ranks make different calls; or
//   - a rank fails, dies, or leaves while other ranks still need it.
//
// All current and later calls on all ranks then return an error that describes the cause.
type Group struct {
	rank, size     int
	barrier        barrier.Barrier
	arenas         []arena.Arena // indexed by rank
	backend        backend
	timeout        time.Duration // Config.Timeout
	isMultiProcess bool          // whether ranks are processes, which may die during a call
	queue          *collective.Queue[call]

	numParts          int // this field and the next are set by ReduceAcross
	sumAcrossMachines func(ctx context.Context, part []float32) error

	// These fields are accessed only by the goroutine that is executing a call.
	round   uint64 // number of the next barrier round
	lastOp  collective.Op
	vectors [][]float32

	mu           sync.Mutex // guards the fields below and this rank's arena
	hasLeft      bool       // whether this rank has left, and so must no longer modify the barrier
	pids         []int      // process IDs, indexed by rank; nil if the ranks are goroutines
	closeErr     error      // non-nil if Close found pending calls and the group had not already failed
	pendingSends sync.WaitGroup
}

// backend abstracts the operations that depend on whether ranks are goroutines or separate processes.
type backend interface {
	// Wake wakes all ranks that are blocked in Sleep.
	Wake()
	// WakeCount returns the value to pass to the next Sleep, so that no wake-up in between is missed.
	WakeCount() uint32
	// Sleep blocks until Wake has been called since wakeCount was read, ctx is done, or d has elapsed. It may also
	// return spuriously.
	Sleep(ctx context.Context, wakeCount uint32, d time.Duration)
	// Yield lets other ranks run on this processor.
	Yield()
	// sendFailure notifies the other ranks that this rank has failed with err.
	sendFailure(err error)
	close() error
}

func newGroup(rank, size int, b barrier.Barrier, arenas []arena.Arena, impl backend) *Group {
	g := &Group{rank: rank, size: size, barrier: b, arenas: arenas, backend: impl}
	g.queue = collective.NewQueue(g.run)
	return g
}

// Rank returns the zero-based index of this rank.
func (g *Group) Rank() int { return g.rank }

// Size returns the number of ranks.
func (g *Group) Size() int { return g.size }

// Failed returns a channel that is closed when the group fails.
func (g *Group) Failed() <-chan struct{} { return g.queue.Failed() }

// Err returns nil until the group fails, and then the reason. The error names
// the rank at fault; between processes it may be a *rendezvous.RankError.
func (g *Group) Err() error { return g.queue.Err() }

// Alloc allocates n zeroed values, aligned to 64 bytes, for use in collectives. All ranks must make the same sequence
// of Alloc calls. The memory stays valid after Close.
func (g *Group) Alloc(n int) (trainer.Floats, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.queue.Closed() {
		return trainer.Floats{}, fmt.Errorf("local: failed to allocate memory for %d values: %w", n, collective.ErrClosed)
	}
	if n < 0 || n > math.MaxInt/4 {
		return trainer.Floats{}, fmt.Errorf("local: cannot allocate %d values: size is out of range", n)
	}
	v, err := g.arenas[g.rank].Alloc(n)
	if err != nil {
		return trainer.Floats{}, fmt.Errorf("local: failed to allocate memory for %d values: %w", n, err)
	}
	return trainer.Floats{Host: v}, nil
}

// AllReduce starts replacing v with its sum over all ranks, computed in float32 as
// ((v0 + v1) + v2) + …. The vector must come from Alloc, and must not be used until wait
// returns. The wait function does the work, so every rank must call it. To overlap it
// with computation, call it in a goroutine.
func (g *Group) AllReduce(ctx context.Context, v trainer.Floats) (wait func() error, err error) {
	n, err := g.startVectorOp(ctx, v, collective.Op{Kind: collective.AllReduce})
	if err != nil {
		return nil, err
	}
	return func() error { return g.queue.Wait(n) }, nil
}

// ReduceAcross extends all-reduces to groups on other machines. Every group must split a vector into the same number
// of parts, at most one per rank. Rank i sums part i within this group, calls sum to replace it with the sum over all
// groups, and copies the result to the other local ranks. Call ReduceAcross on all ranks before the first AllReduce.
func (g *Group) ReduceAcross(parts int, sum func(ctx context.Context, part []float32) error) {
	g.numParts, g.sumAcrossMachines = parts, sum
}

// Broadcast copies v from rank root to all other ranks. v must come from Alloc.
func (g *Group) Broadcast(ctx context.Context, v trainer.Floats, root int) error {
	if root < 0 || root >= g.size {
		return fmt.Errorf("local: invalid broadcast root rank %d: must be between 0 and %d", root, g.size-1)
	}
	n, err := g.startVectorOp(ctx, v, collective.Op{Kind: collective.Broadcast, Root: uint32(root)})
	if err != nil {
		return err
	}
	return g.queue.Wait(n)
}

// AllGather returns the bytes that each rank passed, by rank. Their lengths may
// differ. The caller owns the result.
func (g *Group) AllGather(ctx context.Context, mine []byte) (all [][]byte, err error) {
	op := collective.Op{Kind: collective.AllGather, Length: uint64(len(mine))}
	n, err := g.start(call{ctx: ctx, Op: op, input: mine, result: &all})
	if err == nil {
		err = g.queue.Wait(n)
	}
	if err != nil {
		return nil, err
	}
	return all, nil
}

// Fail aborts the group. Calls on this rank then return err, and calls on other ranks return an error that includes
// this rank's number and err. A process that fails must call Fail before Close; [Spawn] does this for its ranks. Fail
// does nothing if err is nil or the group has already failed.
func (g *Group) Fail(err error) {
	if err != nil && g.fail(err) {
		g.Err() // marks the error as seen
		g.backend.sendFailure(err)
	}
}

// Close leaves the group. Other ranks that still need this one get an error. If the ranks are processes, rank 0 waits
// up to Config.Timeout (5 s by default) for the others to leave. Close returns an error if:
//
//   - calls are still pending;
//   - the group has failed and no call has returned the cause; or
//   - rank 0 times out waiting for the other ranks.
//
// Calling Close again does nothing.
func (g *Group) Close() error {
	pending, first := g.queue.Close()
	if !first {
		return nil
	}
	if pending > 0 {
		err := fmt.Errorf("local: rank %d closed the process group while collective operations were still pending (%d unfinished)",
			g.rank, pending)
		if g.fail(err) {
			g.closeErr = err
		}
	}
	g.queue.WaitIdle()
	if g.isMultiProcess {
		g.leave()
	}
	g.pendingSends.Wait()
	err, intact := cmp.Or(g.closeErr, g.queue.UnreportedErr()), g.isHealthy()
	switch {
	case g.isMultiProcess && g.closeErr != nil:
		g.backend.sendFailure(g.closeErr)
	case g.isMultiProcess && g.rank == 0 && intact:
		err = g.waitForDepartures()
	}
	backendErr := g.backend.close()
	if intact && err == nil {
		err = backendErr
	}
	return err
}

// leave notifies the other ranks that this rank will make no more collective calls.
func (g *Group) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.hasLeft {
		g.barrier.Leave(g.rank, g.isHealthy())
		g.backend.Wake()
	}
	g.hasLeft = true
}

// waitForDepartures blocks until all ranks have left the group, the group fails, or the timeout expires. Rank 0 calls
// it before closing, because it relays messages between the other ranks.
func (g *Group) waitForDepartures() error {
	timeout := cmp.Or(g.timeout, replyTimeout)
	var waited stopwatch
	for {
		waited.update(timeout)
		wakeCount := g.backend.WakeCount()
		present := g.barrier.RemainingRanks()
		switch {
		case len(present) == 0 || !g.isHealthy():
			return nil
		case waited.elapsed >= timeout:
			err := &TimeoutError{Ranks: present, Call: "close of rank 0", After: timeout, pids: g.formatPIDs(present)}
			g.Fail(err)
			return err
		}
		g.backend.Sleep(context.Background(), wakeCount, min(timeout-waited.elapsed, maxSleep))
	}
}

// isHealthy reports whether the group has not failed.
func (g *Group) isHealthy() bool {
	select {
	case <-g.queue.Failed():
		return false
	default:
		return true
	}
}

// fail marks the group as failed with err, and breaks the barrier to unblock the other ranks. It returns false if err
// is nil or the group has already failed.
func (g *Group) fail(err error) bool {
	if !g.queue.Fail(err) {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.hasLeft {
		g.barrier.Break(g.rank)
		g.backend.Wake()
	}
	return true
}

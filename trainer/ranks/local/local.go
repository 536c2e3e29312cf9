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

// Group is a [trainer.Group] in host memory, as one of its ranks sees it.
// Several goroutines may use it if they start the same calls in the same order
// on all ranks.
//
// A call waits until all ranks have made it. The group fails if
//
//   - the context of a call ends, or [Config.Timeout] passes, before all ranks
//     have made the call,
//   - ranks make different calls,
//   - a rank fails, dies, or leaves while others still need it.
//
// Then all current and later calls return an error with the reason, on all
// ranks.
type Group struct {
	rank, size int
	barrier    barrier.Barrier
	arenas     []arena.Arena // by rank
	backend    backend
	timeout    time.Duration // Config.Timeout
	processes  bool          // whether ranks are processes, which may die during a call
	queue      *collective.Queue[call]

	parts  int // arguments of ReduceAcross
	across func(ctx context.Context, part []float32) error

	// These belong to the goroutine that runs calls.
	round   uint64 // the next round of the barrier
	last    collective.Op
	vectors [][]float32

	mu       sync.Mutex // also for this rank's arena
	left     bool       // the barrier must not be used any more
	pids     []int      // by rank, for processes
	closeErr error      // calls were pending when Close was called
	sending  sync.WaitGroup
}

// backend is what differs between goroutines and processes.
type backend interface {
	// Wake ends the Sleep of all ranks.
	Wake()
	// Wakes returns the argument for the next Sleep.
	Wakes() uint32
	// Sleep returns once Wake has been called after Wakes, when ctx ends, or
	// after d. It may also return earlier.
	Sleep(ctx context.Context, wakes uint32, d time.Duration)
	// Yield lets other ranks run on this processor.
	Yield()
	// sendFailure sends the reason why this rank ends to the others.
	sendFailure(err error)
	close() error
}

func newGroup(rank, size int, b barrier.Barrier, arenas []arena.Arena, with backend) *Group {
	g := &Group{rank: rank, size: size, barrier: b, arenas: arenas, backend: with}
	g.queue = collective.NewQueue(g.run)
	return g
}

// Rank returns the number of this rank, from 0.
func (g *Group) Rank() int { return g.rank }

// Size returns the number of ranks.
func (g *Group) Size() int { return g.size }

// Failed returns a channel that is closed when the group fails.
func (g *Group) Failed() <-chan struct{} { return g.queue.Failed() }

// Err returns nil until the group fails, and then the reason. The error names
// the rank at fault; between processes it may be a *rendezvous.RankError.
func (g *Group) Err() error { return g.queue.Err() }

// Alloc returns n zero values, aligned to 64 bytes, for use in collectives. All
// ranks must make the same calls of Alloc in the same order. The memory stays
// valid after Close.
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
	n, err := g.startOn(ctx, v, collective.Op{Kind: collective.AllReduce})
	if err != nil {
		return nil, err
	}
	return func() error { return g.queue.Wait(n) }, nil
}

// ReduceAcross makes all-reduces include the groups of other machines. All groups
// divide a vector into the same number of parts, at most one for each rank. Rank i
// adds up part i of this group and calls sum, which replaces it by the sum over all
// groups. Then it copies the result to the other ranks. Call ReduceAcross on all
// ranks, before the first AllReduce.
func (g *Group) ReduceAcross(parts int, sum func(ctx context.Context, part []float32) error) {
	g.parts, g.across = parts, sum
}

// Broadcast copies the root's v to all ranks. v is memory from Alloc.
func (g *Group) Broadcast(ctx context.Context, v trainer.Floats, root int) error {
	if root < 0 || root >= g.size {
		return fmt.Errorf("local: invalid broadcast root rank %d: must be between 0 and %d", root, g.size-1)
	}
	n, err := g.startOn(ctx, v, collective.Op{Kind: collective.Broadcast, Root: uint32(root)})
	if err != nil {
		return err
	}
	return g.queue.Wait(n)
}

// AllGather returns the bytes that each rank passed, by rank. Their lengths may
// differ. The caller owns the result.
func (g *Group) AllGather(ctx context.Context, mine []byte) (all [][]byte, err error) {
	op := collective.Op{Kind: collective.AllGather, Length: uint64(len(mine))}
	n, err := g.start(call{ctx: ctx, Op: op, mine: mine, all: &all})
	if err == nil {
		err = g.queue.Wait(n)
	}
	if err != nil {
		return nil, err
	}
	return all, nil
}

// Fail ends the group because of err: calls on this rank return err, and calls
// on the others an error that contains this rank and the text of err. A process
// that fails must call Fail before Close; [Spawn] does it for its ranks. Fail
// does nothing if err is nil or the group has failed before.
func (g *Group) Fail(err error) {
	if err != nil && g.fail(err) {
		g.Err() // marks the error as seen
		g.backend.sendFailure(err)
	}
}

// Close leaves the group. Other ranks that still need this one get an error.
// Between processes, rank 0 waits until the others have left, for at most
// Config.Timeout or 5 s. Close returns an error if
//
//   - calls are pending,
//   - the group has failed and no call has returned the reason,
//   - the wait of rank 0 ends before all others have left.
//
// A second Close does nothing.
func (g *Group) Close() error {
	pending, first := g.queue.Close()
	if !first {
		return nil
	}
	if pending > 0 {
		if err := fmt.Errorf("local: rank %d closed the process group while collective operations were still pending (%d unfinished)",
			g.rank, pending); g.fail(err) {
			g.closeErr = err
		}
	}
	g.queue.WaitIdle()
	if g.processes {
		g.leave()
	}
	g.sending.Wait()
	err, intact := cmp.Or(g.closeErr, g.queue.Unreported()), g.intact()
	switch {
	case g.processes && g.closeErr != nil:
		g.backend.sendFailure(g.closeErr)
	case g.processes && g.rank == 0 && intact:
		err = g.awaitOthers()
	}
	if closing := g.backend.close(); intact && err == nil {
		err = closing
	}
	return err
}

// leave tells the others that this rank will make no further calls.
func (g *Group) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.left {
		g.barrier.Leave(g.rank, g.intact())
		g.backend.Wake()
	}
	g.left = true
}

// awaitOthers blocks until all ranks have left. Rank 0 calls it, since the
// others get their messages through it.
func (g *Group) awaitOthers() error {
	timeout := cmp.Or(g.timeout, replyTimeout)
	for waited := time.Duration(0); ; {
		wakes := g.backend.Wakes()
		present := g.barrier.Present()
		switch {
		case len(present) == 0 || !g.intact():
			return nil
		case waited >= timeout:
			err := &TimeoutError{Ranks: present, Call: "close of rank 0", After: timeout, pids: g.pidsOf(present)}
			g.Fail(err)
			return err
		}
		waited += g.sleep(context.Background(), wakes, timeout-waited)
	}
}

// intact reports whether the group has not failed.
func (g *Group) intact() bool {
	select {
	case <-g.queue.Failed():
		return false
	default:
		return true
	}
}

// fail ends the group because of err, and reports whether it was intact before.
func (g *Group) fail(err error) bool {
	if !g.queue.Fail(err) {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.left {
		g.barrier.Break(g.rank)
		g.backend.Wake()
	}
	return true
}

// Package comm calls the few functions of NCCL that a group needs. It loads the
// library at run time and needs no header of it.
package comm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// Error is a failed call of NCCL.
type Error struct {
	Call string // the name of the function
	Code int    // an ncclResult_t
	Text string // NCCL's text for it
}

// Error returns a text like "nccl: ncclAllReduce: unhandled cuda error (1)".
func (e *Error) Error() string { return fmt.Sprintf("nccl: %s: %s (%d)", e.Call, e.Text, e.Code) }

// Comm is one rank's communicator. It doesn't block, so Abort can always be
// called. Call Queue in cuda.Device.Do, since it needs the GPU's context.
type Comm struct {
	mu sync.Mutex // NCCL forbids to abort during another call
	p  uintptr    // the ncclComm_t; 0 when it is gone

	// created is where NCCL stores the handle. It may write there until the communicator is gone.
	created *uintptr

	// side is the rank's GPU, opened a second time for a thread with its context.
	// On a thread without one, NCCL would open GPU 0. The first Device's thread
	// won't do: it may be stuck behind the collective that Abort must end.
	side *cuda.Device
}

// call calls a function of NCCL on the thread of side.
func (c *Comm) call(name string, handle uintptr) error {
	return c.side.Do(func(*cuda.Thread) error { return invoke(name, handle) })
}

// closeSide closes side. If that fails, it tries once more to free what is left,
// since the communicator is gone and nobody else can.
func (c *Comm) closeSide() error {
	err := c.side.Close()
	if err != nil {
		_ = c.side.Close() // the first error says what went wrong
	}
	return err
}

var errAborted = errors.New("nccl: the communicator was aborted")

// ID identifies a communicator. Rank 0 makes it and sends it to the others.
type ID [128]byte

// NewID returns a new ID.
func NewID(dev *cuda.Device) (id ID, err error) {
	if _, err := Version(); err != nil {
		return id, err
	}
	err = dev.Do(func(*cuda.Thread) error { return invoke("ncclGetUniqueId", uintptr(unsafe.Pointer(&id))) })
	return id, err
}

// New joins a communicator. It returns when all ranks have joined, or when ctx
// has ended.
func New(ctx context.Context, dev *cuda.Device, ranks, rank int, id ID) (*Comm, error) {
	if _, err := Version(); err != nil {
		return nil, err
	}
	side, err := cuda.Open(dev.Info().Ordinal)
	if err != nil {
		return nil, err
	}
	c := &Comm{side: side, created: new(uintptr)}
	err = side.Do(func(*cuda.Thread) error { return check("ncclCommInitRankConfig", initRank(c.created, ranks, rank, id)) })
	c.p = *c.created
	if c.p == 0 {
		return nil, errors.Join(cmp.Or(err, errAborted), c.closeSide())
	}
	if err == nil {
		err = c.Settle(ctx, "ncclCommInitRankConfig")
	}
	if err != nil {
		return nil, errors.Join(err, c.Abort())
	}
	return c, nil
}

// NCCL starts a collective in the background, usually within microseconds. An idle Go program
// rounds each sleep up to a millisecond, which is longer than a small model's step. So we poll.
const (
	// briefly is how long Started polls. No kernel is launched in that time.
	briefly = 200 * time.Microsecond
	// eagerly is how long Settle polls before it begins to sleep. Abort may have to wait that long.
	eagerly = 5 * time.Millisecond
)

// Started polls briefly, and reports whether the collectives of Queue are on their stream. If not,
// call Settle. Call Started in the same cuda.Device.Do as Queue: it saves switching threads.
func (c *Comm) Started(call string) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.p == 0 {
		return false, errAborted
	}
	busy, err := c.poll(call, briefly)
	return !busy && err == nil, err
}

// Settle waits until NCCL has finished the last call in the background. After
// AllReduce or Broadcast, only then is the collective on its stream.
func (c *Comm) Settle(ctx context.Context, call string) error {
	for patience := eagerly; ; patience = 0 {
		ended := ctx.Err() != nil // before the poll, so that a finished call never fails
		busy, err := c.busyAfter(call, patience)
		if !busy || err != nil {
			return err
		}
		if ended {
			return fmt.Errorf("nccl: %s: %w", call, context.Cause(ctx))
		}
		time.Sleep(time.Millisecond)
	}
}

// Busy reports whether NCCL still works on the last call. It returns an error
// that has occurred in the background.
func (c *Comm) Busy(call string) (bool, error) { return c.busyAfter(call, 0) }

// busyAfter runs poll on the thread of side.
func (c *Comm) busyAfter(call string, patience time.Duration) (busy bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.p == 0 {
		return false, errAborted
	}
	err = c.side.Do(func(*cuda.Thread) (err error) {
		busy, err = c.poll(call, patience)
		return err
	})
	return busy, err
}

// poll asks NCCL until it has finished the last call, or the patience is over. The caller holds mu,
// and its thread has the GPU's context.
func (c *Comm) poll(call string, patience time.Duration) (busy bool, err error) {
	var code int32
	begin := time.Now()
	for {
		err := invoke("ncclCommGetAsyncError", c.p, uintptr(unsafe.Pointer(&code)))
		if err != nil || code != inProgress || time.Since(begin) >= patience {
			return code == inProgress, cmp.Or(check(call, code), err)
		}
		// NCCL's thread may need this core. But on a busy machine, a yield costs a whole time slice.
		if time.Since(begin) > briefly {
			nvidia.Process.Call("sched_yield")
		}
	}
}

// Queue queues the collectives that f calls, as one group.
func (c *Comm) Queue(f func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.p == 0 {
		return errAborted
	}
	if err := invoke("ncclGroupStart"); err != nil {
		return err
	}
	err := f()
	if end := invoke("ncclGroupEnd"); err == nil {
		err = end
	}
	return err
}

// AllReduce queues a sum over all ranks. Call it in Queue.
func (c *Comm) AllReduce(from, to uintptr, n, kind int, s cuda.Stream) error {
	return invoke("ncclAllReduce", from, to, uintptr(n), uintptr(kind), sum, c.p, s.Handle())
}

// Broadcast queues a broadcast of float32 values. Call it in Queue.
func (c *Comm) Broadcast(at uintptr, n, root int, s cuda.Stream) error {
	return invoke("ncclBroadcast", at, at, uintptr(n), Float32, uintptr(root), c.p, s.Handle())
}

// Abort ends all collectives, also those that run on the GPU. Their results are
// wrong, but work behind them on the stream still runs. Abort may be called at
// any time, and again.
func (c *Comm) Abort() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.p == 0 {
		return nil
	}
	p := c.p
	c.p = 0
	err := c.call("ncclCommAbort", p)
	return cmp.Or(err, c.closeSide())
}

// Gone reports whether the communicator was aborted or closed.
func (c *Comm) Gone() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.p == 0
}

// Close ends the communicator after its collectives.
func (c *Comm) Close(ctx context.Context) error {
	c.mu.Lock()
	if c.p == 0 {
		c.mu.Unlock()
		return nil
	}
	err := c.call("ncclCommFinalize", c.p)
	c.mu.Unlock()
	if err == nil {
		err = c.Settle(ctx, "ncclCommFinalize")
	}
	if err != nil {
		return errors.Join(err, c.Abort())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.p
	c.p = 0
	err = c.call("ncclCommDestroy", p)
	return cmp.Or(err, c.closeSide())
}

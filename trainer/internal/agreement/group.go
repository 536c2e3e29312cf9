package agreement

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/collective"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// replyTimeout is how long a rank waits for an answer that should come at once.
const replyTimeout = 5 * time.Second

// hubLimit is the largest result of an all-gather, in bytes, that the hub sends if the library
// could. Up to there the answer fits in about one packet, and saves a call of the library.
// A step's report of 29 bytes stays on the hub up to 35 ranks.
const hubLimit = 1024

// Group is one rank of a group whose collectives a library performs. It is the
// part of a trainer.Group that doesn't depend on the library. Its methods may be
// called from several goroutines, if calls begin in the same order on all ranks.
type Group struct {
	// Gather performs a large all-gather with the library, once the hub has found the lengths
	// equal. It runs as Call.Perform does, and returns the data of all ranks, one after the
	// other. Set it when the library has started. While it is nil, the hub moves all data.
	Gather func(c *Call, number uint64) ([]byte, error)

	name       string // of the package, for errors
	timeout    time.Duration
	rank, size int
	store      *rendezvous.Store // nil for a single rank
	hub        *Hub              // on rank 0
	client     *Client           // nil for a single rank
	calls      *collective.Queue[*Call]
	alive      context.Context // ends when the group fails
	end        func()          // ends alive
	left       chan struct{}
	working    sync.WaitGroup

	start sync.Mutex // held to begin a call, so that queue and hub get the same order

	mu     sync.Mutex
	memory []trainer.Floats
}

// Call is a collective that this rank has started.
type Call struct {
	collective.Op
	Ctx  context.Context
	Data []byte // of an all-gather
	// Perform performs the call. It runs when all ranks have made the call, one at a
	// time. number is 1 for the first call after the one that Join makes. An error ends the
	// group on this rank.
	Perform func(number uint64) error

	all [][]byte // the result of an all-gather
}

// Join connects this rank with the others. It returns when all have joined, or
// when ctx has ended. Errors begin with name, the name of the package that calls
// Join. The first AllGather belongs to that package: it has the number 0.
//
// timeout limits every later wait for other ranks. With 0, Leave waits up to 5 s,
// and a call until its context ends.
func Join(ctx context.Context, name string, timeout time.Duration, w rendezvous.World) (*Group, error) {
	g := &Group{name: name, timeout: timeout, rank: w.Rank, size: max(w.Size, 1), left: make(chan struct{})}
	g.alive, g.end = context.WithCancel(context.Background())
	g.calls = collective.NewQueue(func(c *Call, number uint64) error { return g.perform(c, number-1) })
	if g.size == 1 {
		return g, nil
	}
	var err error
	if g.store, err = rendezvous.Join(ctx, w); err != nil {
		return nil, err
	}
	g.working.Go(func() {
		select {
		case <-g.store.Failed():
			g.fail(g.store.Err())
		case <-g.left:
		}
	})
	if err := g.connect(ctx); err != nil {
		g.Fail(err)
		g.Leave()
		g.Close()
		return nil, err
	}
	return g, nil
}

// connect connects this rank with the hub on rank 0.
func (g *Group) connect(ctx context.Context) error {
	if g.rank == 0 {
		g.hub = NewHub(g.name, g.size)
		g.working.Go(func() {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			defer context.AfterFunc(g.alive, cancel)() // a rank that learns of a failure never connects
			for range g.size {                         // all connect before any Join returns
				rank, c, err := g.store.Accept(ctx)
				if err != nil {
					return
				}
				g.hub.Serve(rank, c)
			}
		})
	}
	c, err := g.store.Connect(ctx)
	if err == nil {
		g.client = NewClient(c, g.size)
	}
	return err
}

// Rank returns the number of this rank.
func (g *Group) Rank() int { return g.rank }

// Size returns the number of ranks.
func (g *Group) Size() int { return g.size }

// Store returns the store of the ranks, or nil for a single rank.
func (g *Group) Store() *rendezvous.Store { return g.store }

// Failed returns a channel that is closed when the group fails. Err is the
// reason.
func (g *Group) Failed() <-chan struct{} { return g.calls.Failed() }

// Err returns why the group has failed, or nil.
func (g *Group) Err() error { return g.calls.Err() }

// Alive returns a context that ends when the group fails.
func (g *Group) Alive() context.Context { return g.alive }

// Intact reports whether the group hasn't failed.
func (g *Group) Intact() bool { return g.alive.Err() == nil }

// Alloc calls alloc and remembers the memory, so that ranks can compare where
// the values of a call lie.
func (g *Group) Alloc(n int, alloc func(n int) (trainer.Floats, error)) (trainer.Floats, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.calls.Closed() {
		return trainer.Floats{}, fmt.Errorf("%s: failed to allocate memory for %d values: %w", g.name, n, collective.ErrClosed)
	}
	f, err := alloc(n)
	if err != nil {
		return f, fmt.Errorf("%s: %w", g.name, err)
	}
	g.memory = append(g.memory, f)
	return f, nil
}

// Offset returns the distance of v from the beginning of the first Alloc, in
// bytes, as if all memory from Alloc lay side by side. It returns an error if v
// isn't from Alloc.
func (g *Group) Offset(v trainer.Floats) (offset uint64, err error) {
	if v.Len() == 0 {
		return 0, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	at := address(v)
	for _, f := range g.memory {
		from, size := address(f), uintptr(4*f.Len())
		if v.Device() == f.Device() && at >= from && at+uintptr(4*v.Len()) <= from+size {
			return offset + uint64(at-from), nil
		}
		offset += uint64(size)
	}
	return 0, fmt.Errorf("%s: the buffer of %d values was not allocated by this group's Alloc method", g.name, v.Len())
}

func address(v trainer.Floats) uintptr {
	if v.Host != nil {
		return reflect.ValueOf(v.Host).Pointer()
	}
	return v.Addr()
}

// CheckRoot returns an error unless root is a rank.
func (g *Group) CheckRoot(root int) error {
	if root < 0 || root >= g.size {
		return fmt.Errorf("%s: invalid broadcast root rank %d: must be between 0 and %d", g.name, root, g.size-1)
	}
	return nil
}

// Start queues a call and tells the hub.
func (g *Group) Start(c *Call) (number uint64, err error) {
	g.start.Lock()
	defer g.start.Unlock()
	if number, err = g.calls.Start(c); err != nil {
		if g.calls.Closed() {
			err = fmt.Errorf("%s: %v: %w", g.name, c.Op, err)
		}
		return 0, err
	}
	if g.client != nil {
		data := c.Data
		if g.Gather != nil && len(data)*g.size > hubLimit {
			data = nil
		}
		g.client.Post(number-1, c.Op, data)
	}
	return number, nil
}

// Wait blocks until the call that Start has numbered is complete.
func (g *Group) Wait(number uint64) error { return g.calls.Wait(number) }

// AllGather returns the data of all ranks, by rank. Their lengths may differ.
// The caller owns the result.
func (g *Group) AllGather(ctx context.Context, mine []byte) (all [][]byte, err error) {
	c := &Call{Ctx: ctx, Op: collective.Op{Kind: collective.AllGather, Length: uint64(len(mine))}, Data: mine}
	number, err := g.Start(c)
	if err == nil {
		err = g.Wait(number)
	}
	return c.all, err
}

// perform performs a call when all ranks have made it.
func (g *Group) perform(c *Call, number uint64) (err error) {
	defer func() { g.fail(err) }()
	c.all = [][]byte{append([]byte{}, c.Data...)}
	if g.client != nil {
		if c.all, err = g.await(c, number); err != nil {
			return err
		}
	}
	if c.Perform != nil {
		return c.Perform(number)
	}
	if c.all == nil {
		c.all, err = g.gatherEqual(c, number)
	}
	return err
}

// gatherEqual performs an all-gather of equal lengths, whose data the hub hasn't sent.
func (g *Group) gatherEqual(c *Call, number uint64) ([][]byte, error) {
	if len(c.Data) == 0 {
		return slices.Repeat([][]byte{{}}, g.size), nil
	}
	joined, err := g.Gather(c, number)
	if err != nil {
		return nil, err
	}
	return slices.Collect(slices.Chunk(joined, len(c.Data))), nil
}

// await waits until all ranks have made a call. For an all-gather, it returns the
// data, if the hub has sent it.
func (g *Group) await(c *Call, number uint64) (all [][]byte, err error) {
	ctx, cancel := context.WithCancel(c.Ctx)
	defer cancel()
	defer context.AfterFunc(g.alive, cancel)()
	late := fmt.Errorf("within %v: %w", g.timeout, context.DeadlineExceeded)
	if g.timeout > 0 {
		var done func()
		ctx, done = context.WithTimeoutCause(ctx, g.timeout, late)
		defer done()
	}
	all, err = g.client.Await(ctx, number)
	if errors.Is(err, errUnequal) {
		g.client.Post(number, c.Op, c.Data)
		all, err = g.client.Await(ctx, number)
	}
	switch {
	case err == nil:
		return all, nil
	case !g.Intact():
		return nil, g.calls.Err()
	case errors.As(err, new(*BrokenError)):
		return nil, err
	case errors.Is(err, ErrLost):
		return nil, g.lostHub(c, number)
	}
	soon, done := context.WithTimeout(context.Background(), replyTimeout)
	defer done()
	missing, unknown := g.client.Late(soon, number)
	if err == late && errors.Is(unknown, ErrLost) { // rank 0 may have timed out first, and knows who is late
		return nil, g.lostHub(c, number)
	}
	if unknown != nil || len(missing) == 0 {
		missing = []int{0} // which has the hub
	}
	if err == late {
		err = fmt.Errorf("%s: timed out waiting for all ranks to reach collective operation %v (call %d): "+
			"%s not arrived %w; a rank may be suspended or hung, or the timeout may be too short",
			g.name, c.Op, number, collective.RanksHave(missing), err)
		if g.fail(err) {
			g.store.FailRank(missing[0], err)
		}
		return nil, err
	}
	err = fmt.Errorf("%s: stopped waiting for collective operation %v (call %d): %w; %s not arrived at this operation",
		g.name, c.Op, number, err, collective.RanksHave(missing))
	g.Tell(err)
	return nil, err
}

// lostHub returns the error for a call that failed because the hub has ended.
func (g *Group) lostHub(c *Call, number uint64) error {
	return g.Reason(fmt.Errorf("%s: cannot complete collective operation %v (call %d): "+
		"rank 0 has left the process group or is unreachable", g.name, c.Op, number))
}

// Reason returns why the group has failed. The store soon knows if a rank has
// died; if it doesn't, Reason returns err.
func (g *Group) Reason(err error) error {
	select {
	case <-g.calls.Failed():
		return g.calls.Err()
	case <-time.After(replyTimeout):
		return err
	}
}

// Fail ends the group: calls of this rank return err, and those of the others an
// error that names this rank and err. It does nothing if err is nil or the group
// has failed before.
func (g *Group) Fail(err error) {
	if g.Tell(err) {
		g.Err() // so that Leave doesn't return err again
	}
}

// fail ends the group on this rank. It returns false if err is nil or the group
// has failed before.
func (g *Group) fail(err error) bool {
	first := g.calls.Fail(err)
	if first {
		g.end()
	}
	return first
}

// Tell is Fail for an error that no call has returned yet. It reports whether
// err is the first error.
func (g *Group) Tell(err error) bool {
	first := g.fail(err)
	if first && g.store != nil {
		g.store.Fail(err)
	}
	return first
}

// Leave ends the calls of this rank. If a call is pending, that ends the group
// and is an error. If the group has failed, Leave returns the reason, unless a
// call has returned it before. Calls of other ranks that need this rank fail from
// then on. Rank 0 waits until the others have left, for Timeout or else 5 s, and
// returns an error that names those that haven't. Call Leave once, and Close
// after it.
func (g *Group) Leave() error {
	var errs []error
	if pending, _ := g.calls.Close(); pending > 0 {
		if err := fmt.Errorf("%s: rank %d closed the process group while collective operations were still pending (%d unfinished)",
			g.name, g.rank, pending); g.Tell(err) {
			errs = append(errs, err)
		}
	}
	g.calls.WaitIdle()
	errs = append(errs, g.calls.Unreported())
	if g.client != nil && g.Intact() {
		errs = append(errs, g.leave())
	}
	close(g.left)
	g.working.Wait()
	return cmp.Or(errs...)
}

// leave tells the hub that this rank leaves. Rank 0 waits until the others have
// left.
func (g *Group) leave() error {
	wait := cmp.Or(g.timeout, replyTimeout)
	ctx, cancel := context.WithTimeout(g.alive, wait)
	defer cancel()
	g.client.Leave(ctx)
	if g.hub == nil {
		return nil
	}
	if here := g.hub.Left(ctx); here != nil && g.Intact() {
		err := fmt.Errorf("%s: rank 0 timed out while closing the process group: %s did not call Close within %v",
			g.name, collective.Ranks(here), wait)
		g.store.FailRank(here[0], err)
		return err
	}
	return nil
}

// Close ends the connections to the other ranks.
func (g *Group) Close() error {
	if g.client != nil {
		g.client.Close()
	}
	if g.hub != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		g.hub.Close(ctx)
		cancel()
	}
	if g.store != nil {
		if err := g.store.Close(); g.Intact() {
			return err
		}
	}
	return nil
}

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

// replyTimeout is how long a rank waits for a reply that should normally arrive immediately.
const replyTimeout = 5 * time.Second

// maxRelayBytes is the size of the largest all-gather result for which the Hub is preferred over NCCL or MPI. A reply
// of this size fits in about one packet, and saves a library call. For example, the trainer's 29-byte per-step report
// is relayed by the Hub for up to 35 ranks.
const maxRelayBytes = 1024

// Group is one rank's handle on a process group. It implements the parts of trainer.Group that do not depend on the
// communication library (NCCL or MPI). Its methods may be called from several goroutines, provided that calls start
// in the same order on all ranks.
type Group struct {
	// Gather performs a large all-gather with the library, once the Hub has confirmed that all inputs have the same
	// length. It is called before Call.Perform, and returns the data concatenated in rank order. Set it once the
	// library is initialized. While it is nil, the Hub relays all data.
	Gather func(c *Call, seq uint64) ([]byte, error)
	// LastProgress returns the latest time at which the other ranks were known to be working on an earlier call that
	// runs in the background. The timeout of a later call counts from then. It may be nil. Set it before the first call.
	LastProgress func() time.Time

	name       string // name of the calling package, used as an error prefix
	timeout    time.Duration
	rank, size int
	store      *rendezvous.Store // nil for a single rank
	hub        *Hub              // nil except on rank 0
	client     *Client           // nil for a single rank
	calls      *collective.Queue[*Call]
	ctx        context.Context // canceled when the group fails
	cancel     func()          // cancels ctx
	left       chan struct{}
	goroutines sync.WaitGroup

	startMu sync.Mutex // ensures that calls are queued locally and posted to the Hub in the same order

	mu          sync.Mutex
	allocations []trainer.Floats
}

// Call is a collective operation that this rank has started.
type Call struct {
	collective.Op
	Ctx  context.Context
	Data []byte // this rank's all-gather input
	// Perform executes the operation once all ranks have posted it. Operations are executed one at a time. seq is the
	// sequence number: 0 for the all-gather made while joining, and 1 for the user's first call. An error makes the
	// group fail on this rank.
	Perform func(seq uint64) error

	result [][]byte // all-gather result, indexed by rank
}

// Join connects this rank to the other ranks. It blocks until all have joined or ctx is done. name is the name of the
// calling package, which is used as an error prefix. The first AllGather (sequence number 0) is reserved for that
// package's setup.
//
// timeout limits every later wait for other ranks. If it is 0, Leave waits up to 5 s, and a collective call waits
// until its context is done.
func Join(ctx context.Context, name string, timeout time.Duration, w rendezvous.World) (*Group, error) {
	g := &Group{name: name, timeout: timeout, rank: w.Rank, size: max(w.Size, 1), left: make(chan struct{})}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.calls = collective.NewQueue(func(c *Call, number uint64) error { return g.execute(c, number-1) })
	if g.size == 1 {
		return g, nil
	}
	var err error
	if g.store, err = rendezvous.Join(ctx, w); err != nil {
		return nil, err
	}
	g.goroutines.Go(func() {
		select {
		case <-g.store.Failed():
			g.failLocally(g.store.Err())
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

// connect connects this rank to the Hub. On rank 0, it starts the Hub first.
func (g *Group) connect(ctx context.Context) error {
	if g.rank == 0 {
		g.hub = NewHub(g.name, g.size)
		g.goroutines.Go(func() {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			defer context.AfterFunc(g.ctx, cancel)() // a rank that learns of a failure never connects
			for range g.size {                       // every rank connects while joining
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

// Store returns the group's rendezvous store, or nil if there is only one rank.
func (g *Group) Store() *rendezvous.Store { return g.store }

// Failed returns a channel that is closed when the group fails. Err then returns the cause.
func (g *Group) Failed() <-chan struct{} { return g.calls.Failed() }

// Err returns the cause of the group's failure, or nil if it has not failed.
func (g *Group) Err() error { return g.calls.Err() }

// PeekErr is like Err, but does not assume that the user will see the error, so Leave may still return it.
func (g *Group) PeekErr() error { return g.calls.PeekErr() }

// Context returns a context that is canceled when the group fails.
func (g *Group) Context() context.Context { return g.ctx }

// IsHealthy reports whether the group has not failed.
func (g *Group) IsHealthy() bool { return g.ctx.Err() == nil }

// Alloc allocates n values by calling alloc. It records the allocation, so that ranks can check that they pass
// corresponding buffers to a collective operation; see Offset.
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
	g.allocations = append(g.allocations, f)
	return f, nil
}

// Offset returns the byte offset of v within the concatenation of all buffers that Alloc has returned. It returns an
// error if v was not allocated by Alloc.
func (g *Group) Offset(v trainer.Floats) (offset uint64, err error) {
	if v.Len() == 0 {
		return 0, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	at := address(v)
	for _, f := range g.allocations {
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

// CheckRoot returns an error if root is not a valid rank for a broadcast.
func (g *Group) CheckRoot(root int) error {
	if root < 0 || root >= g.size {
		return fmt.Errorf("%s: invalid broadcast root rank %d: must be between 0 and %d", g.name, root, g.size-1)
	}
	return nil
}

// Start queues c and announces it to the Hub on rank 0. It returns an ID to pass to Wait.
func (g *Group) Start(c *Call) (id uint64, err error) {
	g.startMu.Lock()
	defer g.startMu.Unlock()
	if id, err = g.calls.Start(c); err != nil {
		if g.calls.Closed() {
			err = fmt.Errorf("%s: %v: %w", g.name, c.Op, err)
		}
		return 0, err
	}
	if g.client != nil {
		data := c.Data
		if g.Gather != nil && len(data)*g.size > maxRelayBytes {
			data = nil
		}
		g.client.Post(id-1, c.Op, data)
	}
	return id, nil
}

// Wait blocks until the call with the given ID, as returned by Start, has completed.
func (g *Group) Wait(id uint64) error { return g.calls.Wait(id) }

// WaitForAll is like Wait, for all calls that have been started.
func (g *Group) WaitForAll() error { return g.calls.Wait(g.Started()) }

// Started returns the number of calls that have been started.
func (g *Group) Started() uint64 { return g.calls.LastStarted() }

// AllGather returns the data passed by every rank, indexed by rank. The lengths may differ. The caller owns the
// result.
func (g *Group) AllGather(ctx context.Context, data []byte) (all [][]byte, err error) {
	return g.Exchange(&Call{Ctx: ctx, Op: collective.Op{Kind: collective.AllGather, Length: uint64(len(data))}, Data: data})
}

// Exchange runs c, whose kind gathers data, and returns the Data of every rank.
func (g *Group) Exchange(c *Call) (all [][]byte, err error) {
	id, err := g.Start(c)
	if err == nil {
		err = g.Wait(id)
	}
	return c.result, err
}

// execute waits until all ranks have reached the collective call c, whose sequence number is seq, and then runs it.
// Any error marks the group as failed.
func (g *Group) execute(c *Call, seq uint64) (err error) {
	defer func() { g.failLocally(err) }()
	c.result = [][]byte{append([]byte{}, c.Data...)}
	if g.client != nil {
		if c.result, err = g.waitForAllRanks(c, seq); err != nil {
			return err
		}
	}
	if c.Kind.Gathers() && c.result == nil {
		c.result, err = g.gatherEqualSizes(c, seq)
	}
	if err == nil && c.Perform != nil {
		err = c.Perform(seq)
	}
	return err
}

// gatherEqualSizes uses g.Gather to run an all-gather whose input has the same size on every rank. It returns the
// data indexed by rank.
func (g *Group) gatherEqualSizes(c *Call, seq uint64) ([][]byte, error) {
	if len(c.Data) == 0 {
		return slices.Repeat([][]byte{{}}, g.size), nil
	}
	joined, err := g.Gather(c, seq)
	if err != nil {
		return nil, err
	}
	return slices.Collect(slices.Chunk(joined, len(c.Data))), nil
}

// waitForAllRanks waits until all ranks have reached the collective call c, whose sequence number is seq. If c is an
// all-gather whose data rank 0 has relayed, it returns that data, indexed by rank.
func (g *Group) waitForAllRanks(c *Call, seq uint64) (all [][]byte, err error) {
	ctx, cancel := context.WithCancelCause(c.Ctx)
	defer cancel(nil)
	defer context.AfterFunc(g.ctx, func() { cancel(nil) })()
	timeoutErr := fmt.Errorf("within %v: %w", g.timeout, context.DeadlineExceeded)
	if g.timeout > 0 {
		defer time.AfterFunc(g.timeout, func() {
			g.waitWhileProgressing(ctx)
			cancel(timeoutErr)
		}).Stop()
	}
	all, err = g.client.Await(ctx, seq)
	if errors.Is(err, errUnequal) {
		g.client.Post(seq, c.Op, c.Data)
		all, err = g.client.Await(ctx, seq)
	}
	switch {
	case err == nil:
		return all, nil
	case !g.IsHealthy():
		return nil, g.calls.Err()
	case errors.As(err, new(*BrokenError)):
		return nil, err
	case errors.Is(err, ErrLost):
		return nil, g.connectionLostError(c, seq)
	}
	queryCtx, done := context.WithTimeout(context.Background(), replyTimeout)
	defer done()
	missing, queryErr := g.client.MissingRanks(queryCtx, seq)
	if err == timeoutErr && errors.Is(queryErr, ErrLost) { // rank 0 may have timed out first; its error names the missing ranks
		return nil, g.connectionLostError(c, seq)
	}
	if queryErr != nil || len(missing) == 0 {
		missing = []int{0} // blame rank 0, which runs the Hub
	}
	if err == timeoutErr {
		return nil, g.FailTimedOut(fmt.Sprintf("%v (call %d)", c.Op, seq), missing)
	}
	err = fmt.Errorf("%s: stopped waiting for collective operation %v (call %d): %w; %s not arrived at this operation",
		g.name, c.Op, seq, err, collective.FormatRanksWithVerb(missing))
	g.Abort(err)
	return nil, err
}

// FailTimedOut makes the group fail, because the missing ranks have not reached the named call within the timeout. It
// returns that error.
func (g *Group) FailTimedOut(call string, missing []int) error {
	err := fmt.Errorf("%s: timed out waiting for all ranks to reach collective operation %s: "+
		"%s not arrived within %v: %w; a rank may be suspended or hung, or the timeout may be too short",
		g.name, call, collective.FormatRanksWithVerb(missing), g.timeout, context.DeadlineExceeded)
	if g.failLocally(err) {
		g.store.FailRank(missing[0], err)
	}
	return err
}

// waitWhileProgressing waits until the group's timeout has passed since g.LastProgress, or until ctx is done.
func (g *Group) waitWhileProgressing(ctx context.Context) {
	for g.LastProgress != nil && ctx.Err() == nil {
		remaining := time.Until(g.LastProgress().Add(g.timeout))
		if remaining <= 0 {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(remaining):
		}
	}
}

// connectionLostError returns the error to report when call c fails because the connection to rank 0 was lost.
func (g *Group) connectionLostError(c *Call, seq uint64) error {
	return g.WaitForCause(fmt.Errorf("%s: cannot complete collective operation %v (call %d): "+
		"rank 0 has left the process group or is unreachable", g.name, c.Op, seq))
}

// WaitForCause waits up to replyTimeout for the group to fail, which happens promptly if a rank has died, and returns
// the cause. If the group does not fail in time, it returns fallback.
func (g *Group) WaitForCause(fallback error) error {
	select {
	case <-g.calls.Failed():
		return g.calls.Err()
	case <-time.After(replyTimeout):
		return fallback
	}
}

// Fail aborts the group. Calls on this rank then return err, and calls on other ranks return an error that includes
// this rank's number and err. Fail does nothing if err is nil or the group has already failed.
func (g *Group) Fail(err error) {
	if g.Abort(err) {
		g.Err() // mark err as reported, so that Leave doesn't return it again
	}
}

// failLocally marks the group as failed on this rank, without notifying the other ranks. It returns false if err is
// nil or the group has already failed.
func (g *Group) failLocally(err error) bool {
	first := g.calls.Fail(err)
	if first {
		g.cancel()
	}
	return first
}

// Abort makes the group fail on all ranks, and reports whether err is its first error. Unlike Fail, it does not
// assume that the user has seen err, so Leave returns err if no other call does.
func (g *Group) Abort(err error) bool {
	first := g.failLocally(err)
	if first && g.store != nil {
		g.store.Fail(err)
	}
	return first
}

// Leave removes this rank from the group. From then on, calls on other ranks that need this rank fail. Rank 0 waits
// for the other ranks to leave, up to the group's timeout (5 s by default), and returns an error that lists any that
// remain.
//
// If a call is still pending, Leave aborts the group and returns an error. If the group has failed, Leave returns the
// cause, unless an earlier call has returned it. Call Leave exactly once, followed by Close.
func (g *Group) Leave() error {
	var errs []error
	if pending, _ := g.calls.Close(); pending > 0 {
		err := fmt.Errorf("%s: rank %d closed the process group while collective operations were still pending (%d unfinished)",
			g.name, g.rank, pending)
		if g.Abort(err) {
			errs = append(errs, err)
		}
	}
	g.calls.WaitIdle()
	errs = append(errs, g.calls.UnreportedErr())
	if g.client != nil && g.IsHealthy() {
		errs = append(errs, g.leave())
	}
	close(g.left)
	g.goroutines.Wait()
	return cmp.Or(errs...)
}

// leave notifies the Hub that this rank is leaving. On rank 0, it also waits for the other ranks to leave.
func (g *Group) leave() error {
	wait := cmp.Or(g.timeout, replyTimeout)
	ctx, cancel := context.WithTimeout(g.ctx, wait)
	defer cancel()
	g.client.Leave(ctx)
	if g.hub == nil {
		return nil
	}
	if remaining := g.hub.WaitForDepartures(ctx); remaining != nil && g.IsHealthy() {
		err := fmt.Errorf("%s: rank 0 timed out while closing the process group: %s did not call Close within %v",
			g.name, collective.FormatRanks(remaining), wait)
		g.store.FailRank(remaining[0], err)
		return err
	}
	return nil
}

// Close closes the connections to the other ranks.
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
		err := g.store.Close()
		if g.IsHealthy() {
			return err
		}
	}
	return nil
}

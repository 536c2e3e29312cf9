package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/arena"
	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/barrier"
)

// Ranks is a handle for waiting on or stopping the ranks that Spawn has started.
type Ranks struct {
	shared *sharedState
	done   chan struct{}
	err    error // set before done is closed
}

// Spawn calls [Config.Spawn] with the zero Config.
func Spawn(ctx context.Context, size int, f func(context.Context, *Group) error) *Ranks {
	return Config{}.Spawn(ctx, size, f)
}

// Spawn runs f on size ranks, each in its own goroutine, and returns at once.
// Call Wait for the result. If f fails, panics or calls runtime.Goexit on one
// rank, the contexts of all ranks end, and their collectives return an error
// that wraps the first one. Spawn closes the group of a rank when f returns.
func (c Config) Spawn(ctx context.Context, size int, f func(context.Context, *Group) error) *Ranks {
	r := &Ranks{done: make(chan struct{})}
	if size < 1 || size > barrier.MaxRanks {
		r.err = fmt.Errorf("local: invalid number of ranks %d: must be between 1 and %d", size, barrier.MaxRanks)
		close(r.done)
		return r
	}
	r.shared = newSharedState(size, c.Timeout)
	ctx, r.shared.cancel = context.WithCancelCause(ctx)
	var ranks sync.WaitGroup
	for _, g := range r.shared.groups {
		ranks.Go(func() { r.shared.runRank(ctx, g, f) })
	}
	go func() {
		ranks.Wait()
		r.shared.stop(nil) // a later Stop has no effect
		r.err = r.shared.cause
		close(r.done)
	}()
	return r
}

// Wait blocks until all ranks have ended, and returns the first error, which
// names its rank. It may be called more than once.
func (r *Ranks) Wait() error {
	<-r.done
	return r.err
}

// Done returns a channel that is closed when all ranks have ended.
func (r *Ranks) Done() <-chan struct{} { return r.done }

// Stop cancels the contexts and collectives of all ranks with cause, or with context.Canceled if cause is nil. It
// returns immediately, and does nothing if a rank has already failed.
func (r *Ranks) Stop(cause error) {
	if r.shared != nil {
		r.shared.stop(cmp.Or(cause, context.Canceled))
	}
}

// rankError wraps an error with the rank on which it occurred.
type rankError struct {
	rank int
	err  error
}

func (e *rankError) Error() string {
	return fmt.Sprintf("local: rank %d failed: %s", e.rank, strings.TrimPrefix(e.err.Error(), "local: "))
}

func (e *rankError) Unwrap() error { return e.err }

// sharedState holds the state shared by all ranks of a group when they run as goroutines.
type sharedState struct {
	groups    []*Group
	timeout   time.Duration
	wakeChans []chan struct{} // wake-up channels, indexed by rank
	cancel    context.CancelCauseFunc
	stopOnce  sync.Once
	cause     error // error passed to the first call to stop
}

func newSharedState(size int, timeout time.Duration) *sharedState {
	s := &sharedState{timeout: timeout, cancel: func(error) {}}
	b := barrier.New(size)
	var arenas []arena.Arena
	for range size {
		arenas = append(arenas, new(arena.Heap))
	}
	for rank := range size {
		s.wakeChans = append(s.wakeChans, make(chan struct{}, 1))
		g := newGroup(rank, size, b, arenas, goroutineBackend{s, rank})
		g.timeout = timeout
		s.groups = append(s.groups, g)
	}
	return s
}

// runRank calls f for the rank g and then closes g. If f returns an error, panics or calls runtime.Goexit, all ranks
// are stopped.
func (s *sharedState) runRank(ctx context.Context, g *Group, f func(context.Context, *Group) error) {
	err := errors.New("the function passed to Spawn exited without returning because it called runtime.Goexit " +
		"(for example, through t.Fatal in a test)")
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n\n%s", p, debug.Stack())
		}
		g.fail(err)
		g.Close()
		if err == nil {
			err = g.closeErr
		}
		if err != nil {
			g.backend.sendFailure(err)
		}
		g.leave()
	}()
	err = f(ctx, g)
}

// stop cancels the ranks' context and, if cause is not nil, makes their collective calls fail with it. Only the first
// call has an effect.
func (s *sharedState) stop(cause error) {
	s.stopOnce.Do(func() {
		s.cause = cause
		for _, g := range s.groups {
			g.fail(cause)
		}
		s.cancel(cause)
	})
}

// goroutineBackend implements backend for ranks that run as goroutines in one process.
type goroutineBackend struct {
	*sharedState
	rank int
}

func (r goroutineBackend) Wake() {
	for _, wake := range r.wakeChans {
		select {
		case wake <- struct{}{}:
		default: // a wake-up is already pending
		}
	}
}

func (r goroutineBackend) WakeCount() uint32 { return 0 } // not needed: the channel buffers a pending wake-up

func (r goroutineBackend) Sleep(ctx context.Context, _ uint32, d time.Duration) {
	var expired <-chan time.Time
	if r.timeout > 0 {
		expired = time.After(d)
	}
	select {
	case <-r.wakeChans[r.rank]:
	case <-ctx.Done():
	case <-expired:
	}
}

func (r goroutineBackend) Yield() { runtime.Gosched() }

func (r goroutineBackend) sendFailure(err error) {
	if timeoutErr, ok := errors.AsType[*TimeoutError](err); ok {
		r.stop(timeoutErr) // the error already identifies the late ranks
	} else {
		r.stop(&rankError{r.rank, err})
	}
}

func (r goroutineBackend) close() error { return nil }

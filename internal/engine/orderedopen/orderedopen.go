package orderedopen

import (
	"context"
	"sync"
)

// Data sources are opened in parallel, but their hooks (callbacks for warnings and progress) must run in source
// order. A source's hook calls are therefore queued until all earlier sources are open.
// A source may itself consist of several sources, and open them with a nested call of Each.

// Limit is the maximum number of sources that are opened at once. Each may use dozens of connections.
const Limit = 16

// A group tracks the data sources that one call to Each opens in parallel.
type group struct {
	parent     *sourceState  // in a nested call of Each, the enclosing source; otherwise nil
	goroutines chan struct{} // a semaphore for the extra goroutines; nested groups share it

	mu      sync.Mutex // held while a hook runs
	sources []*sourceState
	current int // index of the first source that is not open yet
}

// sourceState tracks one data source while it is being opened.
type sourceState struct {
	group  *group
	index  int
	ctx    context.Context // the context for opening the source
	cancel context.CancelFunc

	done  bool
	err   error
	queue []hookCall // the hook calls that are waiting for earlier sources to open
}

// A Scope is the place of a source among those that are being opened. The zero Scope is outside any call of Each.
type Scope struct {
	source     *sourceState  // nil outside Each, and after Detach
	goroutines chan struct{} // see group
}

// Each calls open for each i from 0 to n-1, and waits for all calls. open may itself call Each on the
// Scope that it receives.
//
// If calls fail, Each returns the error with the lowest i. It cancels the contexts of the later sources, and
// their hooks never run. The contexts of the earlier sources, or of all if none fails, stay valid after Each returns.
func (s Scope) Each(ctx context.Context, n int, open func(ctx context.Context, scope Scope, i int) error) error {
	if n == 1 {
		return open(ctx, s, 0)
	}
	g := s.newGroup(ctx, n)
	unopened := make(chan *sourceState, n)
	for _, source := range g.sources {
		unopened <- source
	}
	close(unopened)
	g.runParallel(n, func() {
		for source := range unopened {
			err := context.Cause(source.ctx)
			if err == nil {
				err = open(source.ctx, Scope{source, g.goroutines}, source.index)
			}
			g.finish(source.index, err)
		}
	})
	if g.current < n { // g.current stopped at the first source that failed
		return g.sources[g.current].err
	}
	return nil
}

// newGroup returns the state for opening n data sources in parallel. If s comes from an enclosing call to Each, the
// new group shares that call's concurrency limit.
func (s Scope) newGroup(ctx context.Context, n int) *group {
	g := &group{parent: s.source, goroutines: s.goroutines}
	if g.goroutines == nil {
		g.goroutines = make(chan struct{}, Limit-1) // the caller's goroutine opens sources too
	}
	for i := range n {
		source := &sourceState{group: g, index: i}
		source.ctx, source.cancel = context.WithCancel(ctx)
		g.sources = append(g.sources, source)
	}
	return g
}

// runParallel runs work concurrently on up to n goroutines, and waits for them to finish. The calling goroutine is one
// of them, so nested calls make progress even when the concurrency limit has been reached.
func (g *group) runParallel(n int, work func()) {
	var running sync.WaitGroup
	for range n - 1 {
		select {
		case g.goroutines <- struct{}{}:
			running.Go(func() {
				work()
				<-g.goroutines
			})
		default: // the limit is reached, so the running goroutines do more of the work
		}
	}
	work()
	running.Wait()
}

// finish records the result of opening source i, and dispatches the queued callbacks that were waiting for it. If err
// is not nil, finish cancels source i and all later sources.
func (g *group) finish(i int, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sources[i].done = true
	g.sources[i].err = err
	if err != nil {
		for _, source := range g.sources[i:] {
			source.cancel()
		}
	}
	// Flush the queues, up to and including the first source that is still opening or has failed.
	for ; g.current < len(g.sources); g.current++ {
		source := g.sources[g.current]
		for _, c := range source.queue {
			g.dispatch(c) // runs the call, or in a nested group submits it to the enclosing source
		}
		source.queue = nil
		if !source.done || source.err != nil {
			return
		}
	}
}

package orderedopen

import (
	"context"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/shards"
)

// Sources are opened in parallel, but their hooks (callbacks for warnings and progress) must run in source
// order. A source's turn begins when all earlier sources are open. Until then, its hook calls are queued.
//
// A source may itself consist of several sources, and open them with a nested call of Each. A hook call then
// travels outward: it waits for its turn in the inner group, and then for the enclosing source's turn.

// Limit is the maximum number of sources that are opened at once. Each may use dozens of connections.
const Limit = 16

// group tracks the sources of one call of Each.
type group struct {
	parent     *sourceState  // in a nested call of Each, the enclosing source; otherwise nil
	goroutines chan struct{} // a semaphore for the extra goroutines; nested groups share it

	mu      sync.Mutex // held while a hook runs
	sources []*sourceState
	current int // the source whose turn it is: the first one that is not open yet
}

// sourceState is the state of one source.
type sourceState struct {
	group  *group
	number int
	cancel context.CancelFunc

	done bool
	err  error
	held []call // the hook calls that are queued until the turn begins
}

// call is a call of a hook.
type call struct {
	run      func()
	progress bool // whether this is a progress report, which a newer report may replace in the queue
}

// turnKey is the context key for the state of the source that is being opened.
type turnKey struct{}

// goroutinesKey is the context key for the semaphore that nested groups share.
type goroutinesKey struct{}

// Each calls open for each i from 0 to n-1, and waits for all calls. It returns the error with the
// lowest i. An error cancels the contexts of the later calls, and their hooks aren't called.
// The other contexts last as long as ctx does. open may call Each with its context.
func Each(ctx context.Context, n int, open func(ctx context.Context, i int) error) error {
	if n == 1 {
		return open(ctx, 0)
	}
	g := new(group)
	g.parent, _ = ctx.Value(turnKey{}).(*sourceState)
	g.goroutines, _ = ctx.Value(goroutinesKey{}).(chan struct{})
	if g.goroutines == nil {
		g.goroutines = make(chan struct{}, Limit-1) // the caller's goroutine opens sources too
		ctx = context.WithValue(ctx, goroutinesKey{}, g.goroutines)
	}
	contexts := make([]context.Context, n)
	next := make(chan int, n)
	for i := range n {
		t := &sourceState{group: g, number: i}
		contexts[i], t.cancel = context.WithCancel(context.WithValue(ctx, turnKey{}, t))
		g.sources = append(g.sources, t)
		next <- i
	}
	close(next)
	g.runParallel(n, func() {
		for i := range next {
			err := context.Cause(contexts[i])
			if err == nil {
				err = open(contexts[i], i)
			}
			g.finish(i, err)
		}
	})
	if g.current < n { // the turn stopped at the first source that failed
		return g.sources[g.current].err
	}
	return nil
}

// runParallel runs work in up to n goroutines, and waits for them. The caller's goroutine is one of
// them, so nested groups never wait for the semaphore.
func (g *group) runParallel(n int, work func()) {
	var running sync.WaitGroup
	for range n - 1 {
		select {
		case g.goroutines <- struct{}{}:
			running.Go(func() {
				work()
				<-g.goroutines
			})
		default:
		}
	}
	work()
	running.Wait()
}

// finish records the result of source i, and runs the queued calls of the sources whose turn has now begun.
func (g *group) finish(i int, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sources[i].done = true
	g.sources[i].err = err
	if err != nil {
		for _, t := range g.sources[i:] {
			t.cancel()
		}
	}
	// Pass the turn on, up to the first source that is still opening or has failed.
	for ; g.current < len(g.sources); g.current++ {
		t := g.sources[g.current]
		for _, c := range t.held {
			g.parent.report(c) // runs the call if there is no parent
		}
		t.held = nil
		if !t.done || t.err != nil {
			return
		}
	}
}

// report queues a call until t's turn begins, and then passes it on to the enclosing source. At the outermost
// level, where t is nil, the call runs.
func (t *sourceState) report(c call) {
	if t == nil {
		c.run()
		return
	}
	g := t.group
	g.mu.Lock()
	if g.current == len(g.sources) { // all sources are open, so calls no longer need to be serialized
		g.mu.Unlock()
		g.parent.report(c)
		return
	}
	defer g.mu.Unlock()
	if t.number <= g.current { // the turn has begun
		g.parent.report(c)
		return
	}
	last := len(t.held) - 1
	lastIsProgress := last >= 0 && t.held[last].progress
	if c.progress && lastIsProgress {
		t.held = slices.Delete(t.held, last, last+1)
	}
	t.held = append(t.held, c)
}

// Hooks wraps the hooks of opts so that they wait for their turn. It does nothing unless opts.Context comes from Each.
func Hooks(opts shards.Options) shards.Options {
	t, _ := opts.Context.Value(turnKey{}).(*sourceState)
	if t == nil {
		return opts
	}
	const keepAll, keepLatest = false, true // whether a newer call may replace a queued one
	opts.Warn = inTurn(t, opts.Warn, keepAll)
	opts.Skipped = inTurn(t, opts.Skipped, keepAll)
	opts.Unread = inTurn(t, opts.Unread, keepAll)
	opts.Progress = inTurn(t, opts.Progress, keepLatest)
	return opts
}

// inTurn wraps a hook so that its calls go through t.report.
func inTurn[T any](t *sourceState, hook func(T), progress bool) func(T) {
	if hook == nil {
		return nil
	}
	return func(argument T) {
		t.report(call{run: func() { hook(argument) }, progress: progress})
	}
}

// WithoutTurn returns ctx without its turn. Pass it to Each if Hooks has already wrapped the hooks for
// that turn, so that their calls don't wait for it twice.
func WithoutTurn(ctx context.Context) context.Context { return context.WithValue(ctx, turnKey{}, nil) }

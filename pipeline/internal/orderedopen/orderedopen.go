package orderedopen

import (
	"context"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/shards"
)

// Limit is the most sources that are opened at once. Each may have dozens of connections.
const Limit = 16

// group is the sources of one call of Each.
type group struct {
	parent     *turn         // of the source that consists of these, or nil
	goroutines chan struct{} // a semaphore for the extra goroutines; nested groups share it

	mu      sync.Mutex // is held while a hook runs
	turns   []*turn
	current int // the first source that isn't open
}

// turn is the state of one source.
type turn struct {
	group  *group
	number int
	cancel context.CancelFunc

	done bool
	err  error
	held []call
}

// call is a call of a hook.
type call struct {
	run      func()
	progress bool // whether a newer call of this kind replaces it
}

type turnKey struct{}

type goroutinesKey struct{}

// Each calls open for each i from 0 to n-1, and waits for all calls. It returns the error with the
// lowest i. An error cancels the contexts of the later calls, and their hooks aren't called.
// The other contexts last as long as ctx does. open may call Each with its context.
func Each(ctx context.Context, n int, open func(ctx context.Context, i int) error) error {
	if n == 1 {
		return open(ctx, 0)
	}
	g := new(group)
	g.parent, _ = ctx.Value(turnKey{}).(*turn)
	if g.goroutines, _ = ctx.Value(goroutinesKey{}).(chan struct{}); g.goroutines == nil {
		g.goroutines = make(chan struct{}, Limit-1)
		ctx = context.WithValue(ctx, goroutinesKey{}, g.goroutines)
	}
	contexts, next := make([]context.Context, n), make(chan int, n)
	for i := range n {
		t := &turn{group: g, number: i}
		contexts[i], t.cancel = context.WithCancel(context.WithValue(ctx, turnKey{}, t))
		g.turns = append(g.turns, t)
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
	if g.current < n {
		return g.turns[g.current].err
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

// finish records the result of source i, and makes the held calls of those whose turn has come.
func (g *group) finish(i int, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.turns[i].done, g.turns[i].err = true, err
	if err != nil {
		for _, t := range g.turns[i:] {
			t.cancel()
		}
	}
	for ; g.current < len(g.turns); g.current++ {
		t := g.turns[g.current]
		for _, c := range t.held {
			g.parent.report(c)
		}
		t.held = nil
		if !t.done || t.err != nil {
			return
		}
	}
}

// report makes a call now, or queues it until the turn begins. If t is nil, it makes the call now.
func (t *turn) report(c call) {
	if t == nil {
		c.run()
		return
	}
	g := t.group
	g.mu.Lock()
	if g.current == len(g.turns) { // all are open
		g.mu.Unlock()
		g.parent.report(c)
		return
	}
	defer g.mu.Unlock()
	if t.number <= g.current {
		g.parent.report(c)
		return
	}
	if last := len(t.held) - 1; c.progress && last >= 0 && t.held[last].progress {
		t.held = slices.Delete(t.held, last, last+1)
	}
	t.held = append(t.held, c)
}

// Hooks returns options whose hooks wait for the turn in opts.Context, if that has one.
func Hooks(opts shards.Options) shards.Options {
	t, _ := opts.Context.Value(turnKey{}).(*turn)
	if t == nil {
		return opts
	}
	opts.Warn = inTurn(t, opts.Warn, false)
	opts.Skipped = inTurn(t, opts.Skipped, false)
	opts.Unread = inTurn(t, opts.Unread, false)
	opts.Progress = inTurn(t, opts.Progress, true)
	return opts
}

func inTurn[T any](t *turn, hook func(T), progress bool) func(T) {
	if hook == nil {
		return nil
	}
	return func(argument T) { t.report(call{func() { hook(argument) }, progress}) }
}

// WithoutTurn returns ctx without its turn. Pass it to Each if Hooks has already wrapped the hooks for
// that turn, so that their calls don't wait for it twice.
func WithoutTurn(ctx context.Context) context.Context { return context.WithValue(ctx, turnKey{}, nil) }

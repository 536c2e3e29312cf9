package orderedopen

import (
	"context"

	"github.com/shardfeed/shardfeed/shards"
)

// The function Each opens a group of data sources in parallel. This file makes their hooks (callbacks for warnings and
// progress) run in source order anyway. A source's turn begins when all earlier sources of its group are open. Until
// then, its hook calls are queued. group.current is the index of the first source that is not open yet.
//
// A source may itself consist of a group of sources. A call then travels outward: it waits for its turn in the inner
// group, and then for the turn of the enclosing source (group.parent).

// Hooks wraps the hooks of opts so that they wait for their turn. It does nothing unless opts.Context comes from Each.
func Hooks(opts shards.Options) shards.Options {
	source, _ := opts.Context.Value(sourceKey{}).(*sourceState)
	if source == nil {
		return opts
	}
	opts.Warn = wrapHook(source, opts.Warn, message)
	opts.Skipped = wrapHook(source, opts.Skipped, message)
	opts.Unread = wrapHook(source, opts.Unread, message)
	opts.Progress = wrapHook(source, opts.Progress, progressReport)
	return opts
}

// hookCall is a call of a hook.
type hookCall struct {
	run  func()
	kind callKind
}

type callKind byte

const (
	message        callKind = iota // stays in the queue until it runs
	progressReport                 // may be replaced in the queue by a newer report
)

// wrapHook wraps a hook so that its calls go through source.submit.
func wrapHook[T any](source *sourceState, hook func(T), kind callKind) func(T) {
	if hook == nil {
		return nil
	}
	return func(argument T) {
		source.submit(hookCall{run: func() { hook(argument) }, kind: kind})
	}
}

// submit passes a call outward if the source's turn has begun, and otherwise queues it.
func (source *sourceState) submit(c hookCall) {
	g := source.group
	g.mu.Lock()
	if g.current == len(g.sources) { // all sources are open, so calls no longer need to be serialized
		g.mu.Unlock()
		g.dispatch(c)
		return
	}
	defer g.mu.Unlock()
	if source.index <= g.current { // the turn has begun
		g.dispatch(c) // under the lock, so that the group's calls run one at a time
		return
	}
	last := len(source.queue) - 1
	endsWithProgress := last >= 0 && source.queue[last].kind == progressReport
	if endsWithProgress && c.kind == progressReport {
		source.queue[last] = c // only the latest progress matters
		return
	}
	source.queue = append(source.queue, c)
}

// dispatch submits a call, whose turn in g has begun, to the enclosing source. If there is none, it runs the call.
func (g *group) dispatch(c hookCall) {
	if g.parent == nil {
		c.run()
		return
	}
	g.parent.submit(c)
}

// WithoutTurn returns a context in which Each starts an outermost group, even if ctx belongs to a source. Use it if
// Hooks has already wrapped the hooks for that source, so that their calls don't wait for its turn twice.
func WithoutTurn(ctx context.Context) context.Context {
	return context.WithValue(ctx, sourceKey{}, nil)
}

package orderedopen

import (
	"github.com/shardfeed/shardfeed/internal/storage"
)

// The function Each opens a group of data sources in parallel. This file makes their hooks (callbacks for warnings and
// progress) run in source order anyway. A source's hook calls are queued until all earlier sources of its group are
// open. group.current is the index of the first source that is not open yet.
//
// A source may itself consist of a group of sources. A call then waits in the inner group first, and is forwarded to
// the enclosing source (group.parent), where it may wait again.

// Hooks wraps the warning and progress callbacks in opts, so that their calls are delayed until all earlier sources are
// open. It returns opts unchanged unless s comes from Each.
func (s Scope) Hooks(opts storage.Options) storage.Options {
	source := s.source
	if source == nil {
		return opts
	}
	opts.Warn = wrapHook(source, opts.Warn, message)
	opts.Skipped = wrapHook(source, opts.Skipped, message)
	opts.Unread = wrapHook(source, opts.Unread, message)
	opts.Progress = wrapHook(source, opts.Progress, progressReport)
	return opts
}

// A hookCall is a pending invocation of a warning or progress callback.
type hookCall struct {
	run  func()
	kind callKind
}

type callKind byte

const (
	message        callKind = iota // stays in the queue until it runs
	progressReport                 // may be replaced in the queue by a newer report
)

// wrapHook wraps a data source's callback so that its calls are delayed until all earlier sources have been opened.
// It returns nil if hook is nil.
func wrapHook[T any](source *sourceState, hook func(T), kind callKind) func(T) {
	if hook == nil {
		return nil
	}
	return func(argument T) {
		source.submit(hookCall{run: func() { hook(argument) }, kind: kind})
	}
}

// submit dispatches the callback c if all earlier data sources are open, and otherwise queues it until they are.
func (source *sourceState) submit(c hookCall) {
	g := source.group
	g.mu.Lock()
	if g.current == len(g.sources) { // all sources are open, so calls no longer need to be serialized
		g.mu.Unlock()
		g.dispatch(c)
		return
	}
	defer g.mu.Unlock()
	if source.index <= g.current { // all earlier sources are open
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

// dispatch runs the callback c if g is the outermost group. A nested group passes c to its parent instead, which may
// queue it to keep callbacks in order.
func (g *group) dispatch(c hookCall) {
	if g.parent == nil {
		c.run()
		return
	}
	g.parent.submit(c)
}

// Detach returns a Scope that shares only the concurrency limit of s. Use it when the callbacks have already been
// wrapped by Hooks, so that their calls are not queued twice.
func (s Scope) Detach() Scope { return Scope{goroutines: s.goroutines} }

package orderedopen

import (
	"context"

	"github.com/shardfeed/shardfeed/shards"
)

// A source's turn begins when all earlier sources are open. This file delays the calls of its hooks (callbacks for
// warnings and progress) until then. If the source is part of another source, a call travels outward: it waits for
// its turn in the inner group of sources, and then for the enclosing source's turn.

// Hooks wraps the hooks of opts so that they wait for their turn. It does nothing unless opts.Context comes from Each.
func Hooks(opts shards.Options) shards.Options {
	source, _ := opts.Context.Value(sourceKey{}).(*sourceState)
	if source == nil {
		return opts
	}
	const isMessage, isProgress = false, true
	opts.Warn = inTurn(source, opts.Warn, isMessage)
	opts.Skipped = inTurn(source, opts.Skipped, isMessage)
	opts.Unread = inTurn(source, opts.Unread, isMessage)
	opts.Progress = inTurn(source, opts.Progress, isProgress)
	return opts
}

// inTurn wraps a hook so that its calls go through source.submit.
func inTurn[T any](source *sourceState, hook func(T), isProgress bool) func(T) {
	if hook == nil {
		return nil
	}
	return func(argument T) {
		source.submit(call{run: func() { hook(argument) }, isProgress: isProgress})
	}
}

// call is a call of a hook.
type call struct {
	run        func()
	isProgress bool // whether this is a progress report, which a newer report may replace in the queue
}

// submit passes a call outward if the source's turn has begun, and otherwise queues it.
func (source *sourceState) submit(c call) {
	g := source.group
	g.mu.Lock()
	if g.current == len(g.sources) { // all sources are open, so calls no longer need to be serialized
		g.mu.Unlock()
		g.passOutward(c)
		return
	}
	defer g.mu.Unlock()
	if source.number <= g.current { // the turn has begun
		g.passOutward(c)
		return
	}
	if last := len(source.queue) - 1; last >= 0 && c.isProgress && source.queue[last].isProgress {
		source.queue[last] = c // only the latest progress matters
		return
	}
	source.queue = append(source.queue, c)
}

// passOutward submits a call, whose turn in g has begun, to the enclosing source. If there is none, it runs the call.
func (g *group) passOutward(c call) {
	if g.parent == nil {
		c.run()
		return
	}
	g.parent.submit(c)
}

// WithoutTurn returns ctx without its turn. Pass it to Each if Hooks has already wrapped the hooks for
// that turn, so that their calls don't wait for it twice.
func WithoutTurn(ctx context.Context) context.Context {
	return context.WithValue(ctx, sourceKey{}, nil)
}

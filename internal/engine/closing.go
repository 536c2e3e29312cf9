package engine

import (
	"context"
	"errors"
	"sync"
)

// ErrClosed is returned by reads and iterations after Close.
var ErrClosed = errors.New("pipeline: the pipeline is closed")

// activeReads tracks the running iterations and reads, so that Close can cancel them synchronously.
// context.AfterFunc would cancel them asynchronously, so an iteration could still receive a batch, or a "file
// closed" error, after Close.
type activeReads struct {
	mu      sync.Mutex
	closed  bool
	cancels map[context.Context]context.CancelCauseFunc
}

// begin registers a read and returns a child of ctx that is canceled when a.close is called. The caller must pass the
// returned context to a.end when the read finishes.
func (a *activeReads) begin(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancelCause(ctx)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		cancel(ErrClosed)
	}
	if a.cancels == nil {
		a.cancels = map[context.Context]context.CancelCauseFunc{}
	}
	a.cancels[ctx] = cancel
	return ctx
}

// end unregisters a finished read and cancels its context. ctx must have been returned by a.begin.
func (a *activeReads) end(ctx context.Context) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cancels[ctx](nil)
	delete(a.cancels, ctx)
}

// close cancels all current and future reads with ErrClosed.
func (a *activeReads) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	for _, cancel := range a.cancels {
		cancel(ErrClosed)
	}
}

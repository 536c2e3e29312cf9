package pipeline

import (
	"context"
	"errors"
	"sync"
)

// ErrClosed is the cause of the error that loops and reads get after [Pipeline.Close]. Test for it
// with errors.Is.
var ErrClosed = errors.New("pipeline: the pipeline is closed")

// activeReads has the loops and reads that Close must end. context.AfterFunc would end them only some
// time later, so a loop could get another batch after Close, or the error of a closed file.
type activeReads struct {
	mu      sync.Mutex
	closed  bool
	cancels map[context.Context]context.CancelCauseFunc
}

// begin returns a context that also ends with close. The caller passes it to end.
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

func (a *activeReads) end(ctx context.Context) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cancels[ctx](nil)
	delete(a.cancels, ctx)
}

func (a *activeReads) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	for _, cancel := range a.cancels {
		cancel(ErrClosed)
	}
}

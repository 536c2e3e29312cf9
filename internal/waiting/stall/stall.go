// Package stall notices when work is stuck in a wait for a store or for a stopped process.
//
// Only such waits count, so work that is merely slow may take any time.
package stall

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// interval is the time between two looks at the waits.
const interval = 50 * time.Millisecond

// watch has the waits of some work.
type watch struct {
	limit    time.Duration
	advanced atomic.Bool // since the last look

	mu    sync.Mutex
	waits []*Wait // the oldest first
}

type watchKey struct{}

// Watch returns a context for some work. If that waits for the limit without an advance, Watch
// calls stuck once, with the cause of the oldest wait. It doesn't after stop has returned.
func Watch(ctx context.Context, limit time.Duration, stuck func(cause string)) (_ context.Context, stop func()) {
	w := &watch{limit: limit}
	watching, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		// It counts looks, since the clock goes on while a whole job is suspended.
		for waited := time.Duration(0); ; {
			select {
			case <-watching.Done():
				return
			case <-ticker.C:
			}
			cause := w.look()
			if cause == "" {
				waited = 0
			} else if waited += interval; waited >= limit {
				stuck(cause)
				return
			}
		}
	})
	return context.WithValue(ctx, watchKey{}, w), func() {
		cancel()
		running.Wait()
	}
}

// look returns the cause of the oldest wait, or "" if there is none or the work has advanced.
func (w *watch) look() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.advanced.Swap(false) || len(w.waits) == 0 {
		return ""
	}
	return w.waits[0].cause
}

// Limit returns the limit of the context's Watch, if it has one.
func Limit(ctx context.Context) (limit time.Duration, ok bool) {
	if w, ok := ctx.Value(watchKey{}).(*watch); ok {
		return w.limit, true
	}
	return 0, false
}

// Wait is something that work may wait for. Without a Watch it is nil, and its methods do nothing.
type Wait struct {
	watch *watch
	cause string // is "" unless the work waits
}

// NewWait returns a Wait that hasn't begun.
func NewWait(ctx context.Context) *Wait {
	if w, ok := ctx.Value(watchKey{}).(*watch); ok {
		return &Wait{watch: w}
	}
	return nil
}

// For begins the wait, or changes its cause, which must not be "".
func (w *Wait) For(cause string) {
	if w == nil {
		return
	}
	w.watch.mu.Lock()
	defer w.watch.mu.Unlock()
	if w.cause == "" {
		w.watch.waits = append(w.watch.waits, w)
	}
	w.cause = cause
}

// Advance starts the time anew, also for the other waits: they may share a slow link with this one.
func (w *Wait) Advance() {
	if w != nil {
		w.watch.advanced.Store(true)
	}
}

// End ends the wait if it has begun. That is an advance.
func (w *Wait) End() {
	if w == nil {
		return
	}
	w.watch.mu.Lock()
	defer w.watch.mu.Unlock()
	if i := slices.Index(w.watch.waits, w); i >= 0 {
		w.watch.waits = slices.Delete(w.watch.waits, i, i+1)
		w.cause = ""
		w.Advance()
	}
}
